{{- /* The HAProxy of docs/run/balancer.md. Each node has its own, so that it fails only with its clients. */ -}}
{{- if (.Values.balancer).enabled -}}
{{- $name := include "skua.name" . }}{{ $part := list . "balancer" "" }}{{ $config := include "skua.balancerConfig" . -}}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "skua.metadata" $part | nindent 2 }}
data:
  haproxy.cfg: {{ toJson $config }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{- include "skua.metadata" $part | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "skua.selector" $part | nindent 6 }}
  updateStrategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 1 }
  template:
    metadata:
      labels: {{- include "skua.selector" $part | nindent 8 }}
      annotations:
        checksum/config: {{ sha256sum $config }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{ toJson .Values.podSecurityContext }}
      imagePullSecrets:
        {{- range .Values.image.pullSecrets }}
        - name: {{ quote . }}
        {{- end }}
      priorityClassName: {{ quote .Values.scheduling.priorityClassName }}
      # Clients may run on any node.
      tolerations: [{ operator: Exists }]
      containers:
        - name: haproxy
          image: {{ quote .Values.balancer.image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext: {{- include "skua.containerSecurity" . | nindent 12 }}
          command: [haproxy, -db, -f, /etc/haproxy/haproxy.cfg]
          resources: {{ toJson .Values.balancer.resources }}
          readinessProbe:
            httpGet: { path: /ready, port: 8404 }
            periodSeconds: 2
          # Nodes need some time until they send no new connections to a pod that stops.
          lifecycle:
            preStop:
              exec: { command: [sleep, "5"] }
          volumeMounts: [{ name: config, mountPath: /etc/haproxy }]
      volumes: [{ name: config, configMap: { name: {{ $name }}-balancer } }]
---
apiVersion: v1
kind: Service
metadata: {{- include "skua.metadata" $part | nindent 2 }}
spec:
  internalTrafficPolicy: Local
  selector: {{- include "skua.selector" $part | nindent 4 }}
  ports:
    {{- range $number, $group := splitList " " (include "skua.groups" .) }}
    - { name: {{ $group }}, port: {{ include "skua.balancerPort" $number }} }
    - { name: {{ $group }}-vip, port: {{ sub (include "skua.balancerPort" $number) 2 }} }
    {{- end }}
{{ include "skua.service" (dict "root" . "part" "namesrv" "suffix" "-balanced" "ports" (dict "remoting" 9876) "targetPorts" (dict "remoting" 9877)) }}
{{- end }}
