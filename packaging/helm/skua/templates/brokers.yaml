{{- $values := .Values }}{{ $members := int (include "skua.members" .) -}}
{{- $account := $values.broker.serviceAccount | default dict -}}
{{- $hasAccount := or $account.create $account.annotations (eq $values.external.type "LoadBalancer") -}}
{{- range $number, $part := splitList " " (include "skua.groups" .) }}
{{- $server := dict "root" $ "part" $part "number" $number "kind" "broker" "replicas" $members "accounts" (list "admin" "broker" "keys") -}}
{{- $server = merge $server (pick $values.broker "storage" "resources" "envSecretName") -}}
{{- if $hasAccount }}{{ $_ := set $server "serviceAccountName" (printf "%s-broker" (include "skua.name" $)) }}{{ end -}}
{{- $keys := include "skua.brokerKeys" $server | fromYaml -}}
{{- $_ := set $server "config" (dict "broker.conf" (include "skua.properties" (list $keys $values.broker.config))) -}}
{{- $_ = set $server "script" (include "skua.brokerScript" $server) -}}
{{- $_ = set $server "ports" (dict "remoting" 10911 "vip" 10909 "grpc" 8081 "http" 10914 "replication" (ternary 40911 10912 (eq $values.mode "raft"))) -}}
{{- $_ = set $server "isBalanced" (not $values.proxy.enabled) -}}
{{- /* A master that stops forwards requests until clients have the new route. */ -}}
{{- $_ = set $server "graceSeconds" (add 30 (div (int (get $values.broker.config "clientRefreshMillis" | default 35000)) 1000)) -}}
{{- if eq $values.external.type "NodePort" -}}
{{- $_ = set $server "env" (include "skua.fieldVariable" (list "NODE_IP" "status.hostIP")) -}}
{{- else if eq $values.external.type "LoadBalancer" -}}
{{- $_ = set $server "extra" (include "skua.loadBalancerLookup" $server) -}}
{{- $_ = set $server "volumes" (include "skua.accountVolume" $server) -}}
{{- end }}
{{ include "skua.server" $server }}
{{ include "skua.podServices" $server }}
{{- range $nth := until (ternary 0 $members (eq $values.external.type "None")) }}
{{- $port := add (include "skua.groupPort" (list $ $number)) (mul 4 $nth) }}
{{- $service := dict "root" $ "part" $part "suffix" (printf "-%d-external" $nth) "pod" $nth "hasUnready" true }}
{{- /* Old clients send to the port minus 2, the "VIP channel". */}}
{{- $_ := set $service "ports" (dict "remoting" 10911 "vip" 10909) }}
{{- $_ = set $service "nodePorts" (dict "remoting" $port "vip" (sub $port 2)) }}
{{ include "skua.service" $service }}
{{- end }}
{{- end }}
{{- $metadata := include "skua.metadata" (list . "broker" "") | nindent 2 }}
{{- if $hasAccount }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- $metadata }}
  {{- with $account.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
{{- end }}
{{- if eq $values.external.type "LoadBalancer" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- $metadata }}
rules:
  - { apiGroups: [""], resources: [services], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- $metadata }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "skua.name" . }}-broker }
subjects:
  - { kind: ServiceAccount, name: {{ include "skua.name" . }}-broker, namespace: {{ quote .Release.Namespace }} }
{{- end }}
