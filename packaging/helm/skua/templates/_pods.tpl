{{/* The parts that all pods share. Most take a dict with root, part and resources. */}}

{{/* A file with key=value lines: list OWN_KEYS USER_KEYS */}}
{{- define "skua.properties" -}}
{{- range $key, $value := mergeOverwrite (deepCopy (index . 0)) (index . 1) -}}
{{ $key }}={{ ternary (toString $value) (toJson $value) (kindIs "string" $value) }}
{{ end -}}
{{- end -}}

{{/* The keys of access control, as YAML. The servers take the passwords from their variables. */}}
{{- define "skua.accounts" -}}
{{- if .Values.auth.secretName -}}
initAuthenticationUser: '{"username":"admin","password":"${SKUA_SECRET_KEY}"}'
innerClientAuthenticationCredentials: '{"accessKey":"broker","secretKey":"${BROKER_PASSWORD}"}'
{{- end -}}
{{- end -}}

{{- define "skua.tlsProperties" -}}
{{- if .Values.tls.secretName -}}
tls.test.mode.enable=false
tls.server.mode={{ .Values.tls.mode }}
tls.server.keyPath=/etc/skua-tls/tls.key
tls.server.certPath=/etc/skua-tls/tls.crt
tls.enable=true
tls.client.authServer=true
tls.client.serverName={{ .Values.tls.serverName }}
tls.client.trustCertPath=/etc/skua-tls/ca.crt
{{ end -}}
{{- end -}}

{{- define "skua.secretVariable" -}}
- name: {{ index . 0 }}
  valueFrom:
    secretKeyRef: { name: {{ index . 1 | quote }}, key: {{ index . 2 | quote }} }
{{- end -}}

{{- define "skua.fieldVariable" -}}
- name: {{ index . 0 }}
  valueFrom:
    fieldRef: { fieldPath: {{ index . 1 | quote }} }
{{- end -}}

{{- define "skua.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- include "skua.containerSecurity" . | nindent 2 }}
{{- end -}}

{{- define "skua.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: { drop: [ALL] }
{{- end -}}

{{/*
A pod with one container, from `spec:` on. Further keys of the dict:
  script      the shell commands of the container
  ports       by name. A pod with the port `http` gets probes
  accounts    admin, broker or both: the passwords that the pod gets
  config      true if the pod has a ConfigMap with its own name, at /etc/skua
  storage     set if the pod has a volume at /var/lib/skua
  isBalanced  true if a Service spreads clients over these pods
  envSecretName, serviceAccountName   a Secret with more variables, and the pod's service account
  env, extra, volumes   more YAML for the variables, the pod and its volumes
*/}}
{{- define "skua.pod" -}}
{{- $root := .root }}{{ $values := .root.Values }}{{ $name := include "skua.name" .root -}}
automountServiceAccountToken: false
enableServiceLinks: false
terminationGracePeriodSeconds: {{ .graceSeconds | default 30 }}
securityContext: {{ toJson $values.podSecurityContext }}
{{- with $values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key, $value := omit $values.scheduling "spread" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- if and .ports $values.scheduling.spread }}
topologySpreadConstraints:
  {{- range $label, $rule := $values.scheduling.spread }}
  - maxSkew: 1
    topologyKey: {{ $label }}
    whenUnsatisfiable: {{ $rule }}
    labelSelector:
      matchLabels: {{- include "skua.selector" (list $root $.part) | nindent 8 }}
  {{- end }}
{{- end }}
{{- with .serviceAccountName }}
serviceAccountName: {{ . }}
{{- end }}
{{ .extra }}
containers:
  - name: skua
    {{- include "skua.image" $root | nindent 4 }}
    command: [sh, -ec, {{ toJson .script }}]
    resources: {{ toJson .resources }}
    env:
      - { name: HOME, value: {{ ternary "/var/lib/skua" "/tmp" (hasKey . "storage") }} }
      - { name: NAMESRV_ADDR, value: {{ include "skua.nameServers" $root | quote }} }
      {{- if .storage }}
      {{- include "skua.fieldVariable" (list "POD_INDEX" "metadata.labels['apps.kubernetes.io/pod-index']") | nindent 6 }}
      {{- end }}
      {{- if and $values.auth.secretName (has "admin" .accounts) }}
      - { name: SKUA_ACCESS_KEY, value: admin }
      {{- include "skua.secretVariable" (list "SKUA_SECRET_KEY" $values.auth.secretName "adminPassword") | nindent 6 }}
      {{- end }}
      {{- if and $values.auth.secretName (has "broker" .accounts) }}
      {{- include "skua.secretVariable" (list "BROKER_PASSWORD" $values.auth.secretName "brokerPassword") | nindent 6 }}
      {{- end }}
      {{- .env | default "" | nindent 6 }}
    {{- with .envSecretName }}
    envFrom:
      - secretRef: { name: {{ quote . }} }
    {{- end }}
    {{- with .ports }}
    ports:
      {{- range $port, $number := . }}
      - { name: {{ $port }}, containerPort: {{ $number }} }
      {{- end }}
    {{- if .http }}
    readinessProbe:
      httpGet: { path: /ready, port: http }
      periodSeconds: 2
      timeoutSeconds: 5
      failureThreshold: 5
    # The port answers also while a store is recovered.
    livenessProbe:
      httpGet: { path: /health, port: http }
      timeoutSeconds: 10
      failureThreshold: 6
    {{- else }}
    readinessProbe:
      tcpSocket: { port: {{ first (keys .) }} }
      periodSeconds: 2
    {{- end }}
    {{- end }}
    {{- if .isBalanced }}
    # Nodes need some time until they send no new connections to a pod that stops.
    lifecycle:
      preStop:
        exec: { command: [sleep, "5"] }
    {{- end }}
    volumeMounts:
      - { name: tmp, mountPath: /tmp }
      {{- if .storage }}
      - { name: data, mountPath: /var/lib/skua }
      {{- end }}
      {{- if .config }}
      - { name: config, mountPath: /etc/skua }
      {{- end }}
      {{- if and $values.auth.secretName (has "keys" .accounts) }}
      - { name: keys, mountPath: /etc/skua-keys }
      {{- end }}
      {{- if $values.tls.secretName }}
      - { name: tls-config, mountPath: /etc/rocketmq }
      - { name: tls, mountPath: /etc/skua-tls }
      {{- end }}
volumes:
  - { name: tmp, emptyDir: {} }
  {{- if .config }}
  - { name: config, configMap: { name: {{ $name }}-{{ .part }} } }
  {{- end }}
  {{- if and $values.auth.secretName (has "keys" .accounts) }}
  - name: keys
    secret:
      secretName: {{ quote $values.auth.secretName }}
      items: [{ key: clusterKeys, path: clusterKeys }]
  {{- end }}
  {{- if $values.tls.secretName }}
  - name: tls-config
    configMap:
      name: {{ $name }}-release
      items: [{ key: tls.properties, path: tls.properties }]
  - { name: tls, secret: { secretName: {{ quote $values.tls.secretName }} } }
  {{- end }}
  {{- .volumes | default "" | nindent 2 }}
{{- end -}}

{{/*
A server's ConfigMap, its StatefulSet or Deployment, and its disruption budget. Further keys of the dict:
  kind      the server's kind, for Prometheus
  replicas
  config    its files, by name. A change of them restarts the pods
*/}}
{{- define "skua.server" -}}
{{- $root := .root }}{{ $values := .root.Values }}{{ $part := list .root .part "" -}}
{{- with .config }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "skua.metadata" $part | nindent 2 }}
data: {{- toYaml . | nindent 2 }}
{{- end }}
---
apiVersion: apps/v1
kind: {{ ternary "StatefulSet" "Deployment" (hasKey . "storage") }}
metadata: {{- include "skua.metadata" $part | nindent 2 }}
spec:
  replicas: {{ .replicas }}
  selector:
    matchLabels: {{- include "skua.selector" $part | nindent 6 }}
  {{- with .storage }}
  serviceName: {{ include "skua.name" $root }}-{{ $.part }}
  # No member is ready before a majority runs.
  podManagementPolicy: Parallel
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .size }} }
  {{- else }}
  strategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 1 }
  {{- end }}
  template:
    metadata:
      labels:
        {{- include "skua.selector" $part | nindent 8 }}
        # The alert rules find Skua's jobs by this label.
        app: skua-{{ .kind }}
        {{- with $values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        checksum/config: {{ list .config (include "skua.tlsProperties" $root) | toJson | sha256sum }}
        prometheus.io/scrape: "true"
        prometheus.io/port: {{ quote .ports.http }}
        {{- with $values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec: {{- include "skua.pod" . | nindent 6 }}
{{- if and $values.disruptionBudgets (gt (int .replicas) 1) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "skua.metadata" $part | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "skua.selector" $part | nindent 6 }}
{{- end }}
{{- end -}}

{{/*
A Service. Keys of the dict:
  root, part, suffix
  to           the part whose pods it selects, if that is not `part`
  pod          the number of its only pod
  ports        by name. targetPorts has the ports of the pod that differ from these
  hasUnready   true if it also leads to a pod that is not ready
  nodePorts    by name. Set for a Service that leads in from outside
*/}}
{{- define "skua.service" -}}
{{- $external := .root.Values.external }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "skua.metadata" (list .root .part (.suffix | default "")) | nindent 2 }}
  {{- if and .nodePorts $external.annotations }}
  annotations: {{ toJson $external.annotations }}
  {{- end }}
spec:
  {{- if .nodePorts }}
  type: {{ $external.type }}
  {{- end }}
  {{- if .hasUnready }}
  publishNotReadyAddresses: true
  {{- end }}
  selector:
    {{- include "skua.selector" (list .root (.to | default .part)) | nindent 4 }}
    {{- if hasKey . "pod" }}
    apps.kubernetes.io/pod-index: {{ quote .pod }}
    {{- end }}
  ports:
    {{- range $name, $port := .ports }}
    - name: {{ $name }}
      port: {{ $port }}
      targetPort: {{ get ($.targetPorts | default dict) $name | default $port }}
      {{- if and $.nodePorts (eq $external.type "NodePort") }}
      nodePort: {{ get $.nodePorts $name }}
      {{- end }}
    {{- end }}
{{- end -}}

{{/* The Service of each pod of a server. Servers must reach each other before they are ready. */}}
{{- define "skua.podServices" -}}
{{- range $nth := until (int .replicas) -}}
{{ include "skua.service" (dict "root" $.root "part" $.part "suffix" (printf "-%d" $nth) "pod" $nth "ports" $.ports "hasUnready" true) }}
{{- end -}}
{{- end -}}
