{{- $isExternal := ne .Values.external.type "None" -}}
{{- /* Brokers register every 10 s. */ -}}
{{- $keys := merge (dict "waitSecondsForService" 15) (include "skua.accounts" . | fromYaml) -}}
{{- if or $isExternal (.Values.balancer).enabled }}{{ $_ := set $keys "externalListenPort" 9877 }}{{ end -}}
{{- $server := dict "root" . "part" "namesrv" "kind" "namesrv" "isBalanced" true "accounts" (list "admin" "broker") -}}
{{- $server = merge $server (pick .Values.nameServer "replicas" "storage" "resources") -}}
{{- $_ := set $server "ports" (dict "remoting" 9876 "http" 9879) -}}
{{- $_ = set $server "config" (dict "namesrv.conf" (include "skua.properties" (list $keys .Values.nameServer.config))) -}}
{{- $_ = set $server "script" "exec skua namesrv -c /etc/skua/namesrv.conf" -}}
{{ include "skua.server" $server }}
{{ include "skua.podServices" $server }}
{{- /* Clients reach only name servers that know all brokers. */}}
{{ include "skua.service" (dict "root" . "part" "namesrv" "ports" (dict "remoting" 9876)) }}
{{- range $nth := until (ternary (int .Values.nameServer.replicas) 0 $isExternal) }}
{{- $service := dict "root" $ "part" "namesrv" "suffix" (printf "-%d-external" $nth) "pod" $nth }}
{{- $_ := set $service "ports" (dict "remoting" 9876) }}
{{- $_ = set $service "targetPorts" (dict "remoting" 9877) }}
{{- $_ = set $service "nodePorts" (dict "remoting" (add $.Values.external.firstPort $nth)) }}
{{ include "skua.service" $service }}
{{- end }}
