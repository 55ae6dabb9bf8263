{{- $metadata := include "skua.metadata" (list . "monitoring" "") | fromYaml -}}
{{- $_ := merge $metadata.labels .Values.monitoring.labels -}}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- toYaml $metadata | nindent 2 }}
spec:
  # The alert rules need job names that begin with "skua".
  jobLabel: app
  selector:
    matchLabels: {{ omit (include "skua.selector" (list . "any") | fromYaml) "app.kubernetes.io/component" | toJson }}
  podMetricsEndpoints:
    - { port: http, interval: 15s }
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- toYaml $metadata | nindent 2 }}
spec: {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
