{{- if eq .Values.mode "controller" -}}
{{- $keys := include "skua.accounts" . | fromYaml -}}
{{- $_ := set $keys "controllerDLegerGroup" "controllers" -}}
{{- $_ = set $keys "controllerDLegerPeers" (include "skua.hosts" (list . "controller" .Values.controller.replicas ";" "n%d-%s:9878")) -}}
{{- $_ = set $keys "controllerDLegerSelfId" "n${POD_INDEX}" -}}
{{- $_ = set $keys "controllerStorePath" "/var/lib/skua/controller" -}}
{{- $server := dict "root" . "part" "controller" "kind" "controller" "accounts" (list "admin" "broker") -}}
{{- $server = merge $server (pick .Values.controller "replicas" "storage" "resources") -}}
{{- $_ = set $server "ports" (dict "remoting" 9878 "http" 9881) -}}
{{- $_ = set $server "config" (dict "controller.conf" (include "skua.properties" (list $keys .Values.controller.config))) -}}
{{- $_ = set $server "script" "exec skua controller -c /etc/skua/controller.conf" -}}
{{ include "skua.server" $server }}
{{ include "skua.podServices" $server }}
{{- end }}
