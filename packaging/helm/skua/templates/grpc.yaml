{{- if .Values.proxy.enabled -}}
{{- $keys := dict "rocketMQClusterName" .Values.clusterName "namesrvAddr" (include "skua.nameServers" .) -}}
{{- if .Values.auth.secretName -}}
{{- $keys = merge $keys (omit (include "skua.accounts" . | fromYaml) "initAuthenticationUser") -}}
{{- $keys = merge $keys (dict "authenticationEnabled" true "authorizationEnabled" true) -}}
{{- end -}}
{{- $server := dict "root" . "part" "proxy" "kind" "proxy" "isBalanced" true "accounts" (list "broker") -}}
{{- $server = merge $server (pick .Values.proxy "replicas" "resources") -}}
{{- $_ := set $server "ports" (dict "grpc" 8081 "http" 8084) -}}
{{- $_ = set $server "config" (dict "rmq-proxy.json" (mergeOverwrite $keys .Values.proxy.config | toPrettyJson)) -}}
{{- $_ = set $server "script" "exec skua proxy -pc /etc/skua/rmq-proxy.json" -}}
{{ include "skua.server" $server }}
{{- end }}
{{- $service := dict "root" . "part" "grpc" "to" (ternary "proxy" "broker-a" .Values.proxy.enabled) "ports" (dict "grpc" 8081) }}
{{ include "skua.service" $service }}
{{- if ne .Values.external.type "None" }}
{{- $_ := set $service "suffix" "-external" }}
{{- $_ = set $service "nodePorts" (dict "grpc" (add .Values.external.firstPort 10)) }}
{{ include "skua.service" $service }}
{{- end }}
