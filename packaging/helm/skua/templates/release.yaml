{{- /* Refuses changes that would stop the cluster, and keeps the facts of the running release. */ -}}
{{- $fixed := dict "mode" .Values.mode "clusterName" .Values.clusterName -}}
{{- $_ := set $fixed "auth.secretName" (.Values.auth.secretName | default "(none)") -}}
{{- $_ = set $fixed "tls.secretName" (.Values.tls.secretName | default "(none)") -}}
{{- $_ = set $fixed "nameServer.replicas" (toString .Values.nameServer.replicas) -}}
{{- $_ = set $fixed "broker.storage" (toJson .Values.broker.storage) -}}
{{- $_ = set $fixed "nameServer.storage" (toJson .Values.nameServer.storage) -}}
{{- if eq .Values.mode "controller" -}}
{{- $_ = set $fixed "controller.replicas" (toString .Values.controller.replicas) -}}
{{- $_ = set $fixed "controller.storage" (toJson .Values.controller.storage) -}}
{{- end -}}
{{- $running := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-release" (include "skua.name" .)) -}}
{{- range $key, $value := $fixed -}}
{{- $old := dig "data" $key $value $running -}}
{{- if ne $old $value -}}
{{- fail (printf "%s cannot change from %s to %s in a running cluster. Keep the old value, or see docs/run/kubernetes.md#immutable-values" $key $old $value) -}}
{{- end -}}
{{- end -}}
{{- if and (gt (int .Values.groups) 1) (not .Values.proxy.enabled) -}}
{{- fail "several groups need proxy.enabled=true, because a broker shows gRPC clients only its own group" -}}
{{- end -}}
{{- if and .Values.users (not .Values.auth.secretName) -}}
{{- fail "users need auth.secretName, because brokers check no passwords without it" -}}
{{- end -}}
{{- if and (.Values.balancer).enabled (ne .Values.mode "raft") -}}
{{- fail "balancer.enabled needs mode=raft" -}}
{{- end -}}
{{- if and (.Values.balancer).enabled (ne .Values.external.type "None") -}}
{{- fail "balancer.enabled needs external.type=None, because both use the second port of the name servers" -}}
{{- end -}}
{{- $members := int (include "skua.members" .) -}}
{{- if and (eq .Values.mode "raft") (eq $members 2) -}}
{{- fail "a Raft group of 2 members stops whenever one of them restarts. Set members to 1, 3 or more" -}}
{{- end -}}
{{- if and (eq .Values.mode "master-slave") (eq .Values.broker.masterRole "SYNC_MASTER") (eq $members 1) -}}
{{- fail "a SYNC_MASTER needs a slave. Set members to 2 or more" -}}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "skua.metadata" (list . "release" "") | nindent 2 }}
data:
  {{- toYaml $fixed | nindent 2 }}
  voters: {{ include "skua.voters" (list . 0) | quote }}
  tls.properties: {{ include "skua.tlsProperties" . | toJson }}
