{{- if .Values.console.enabled -}}
{{- $own := printf "%s-console" (include "skua.name" .) -}}
{{- $inNamespace := printf "%s.%s" $own .Release.Namespace -}}
{{- $hosts := list $own $inNamespace (printf "%s.svc" $inNamespace) (printf "%s.%s" $own (include "skua.domain" .)) -}}
{{- $server := dict "root" . "part" "console" "kind" "console" "replicas" 1 "resources" .Values.console.resources -}}
{{- /* The console measures with this account, and shows the results only to visitors with the right. */ -}}
{{- $_ := set $server "accounts" (list "admin") -}}
{{- $_ = set $server "ports" (dict "console" 8088 "http" 8091) -}}
{{- $_ = set $server "script" (printf "exec skua console --listen 0.0.0.0:8088 --metrics-listen 0.0.0.0:8091 --name %s" (concat $hosts .Values.console.hosts | join " --name ")) -}}
{{ include "skua.server" $server }}
{{ include "skua.service" (set $server "ports" (dict "console" 8088)) }}
{{- end }}
