{{/* The parts of a group of brokers. Each takes a dict with root, part and number. */}}

{{- define "skua.brokerKeys" -}}
{{- $values := .root.Values -}}
{{- $host := printf "%s-%s-${POD_INDEX}.%s" (include "skua.name" .root) .part (include "skua.domain" .root) -}}
brokerClusterName: {{ quote $values.clusterName }}
brokerName: {{ .part }}
brokerIP1: {{ quote $host }}
brokerIP2: {{ quote $host }}
namesrvAddr: {{ include "skua.nameServers" .root | quote }}
registerNameServerPeriod: 10000
storePathRootDir: /var/lib/skua/store
{{- if eq $values.mode "raft" }}
enableDLegerCommitLog: true
dLegerGroup: {{ .part }}
dLegerPeers: {{ include "skua.hosts" (list .root .part $values.members ";" "n%d-%s:40911") | quote }}
dLegerSelfId: n${POD_INDEX}
# New members must not begin a group of their own while DNS does not know them.
dLegerWaitForAllPeers: true
{{- else if eq $values.mode "controller" }}
enableControllerMode: true
allAckInSyncStateSet: true
controllerAddr: {{ include "skua.hosts" (list .root "controller" $values.controller.replicas ";" "%[2]s:9878") | quote }}
{{- else if eq $values.mode "master-slave" }}
brokerId: ${POD_INDEX}
brokerRole: ${BROKER_ROLE}
{{- end }}
{{- if ne $values.external.type "None" }}
externalAddr: ${EXTERNAL_ADDR}
{{- end }}
{{- if ($values.balancer).enabled }}
externalMasterAddr: {{ include "skua.name" .root }}-balancer.{{ include "skua.domain" .root }}:{{ include "skua.balancerPort" .number }}
{{- end }}
{{- if $values.tls.secretName }}
haTlsEnable: true
{{- end }}
{{- if $values.auth.secretName }}
authenticationEnabled: true
authorizationEnabled: true
clusterKeyFile: /etc/skua-keys/clusterKeys
# Super users can read passwords, as in RocketMQ, because a new group gets its users that way.
showPasswords: true
{{ include "skua.accounts" .root }}
{{- end }}
{{- end -}}

{{- define "skua.brokerScript" -}}
{{- $values := .root.Values -}}
{{- if eq $values.mode "master-slave" -}}
export BROKER_ROLE=SLAVE
[ $POD_INDEX != 0 ] || BROKER_ROLE={{ $values.broker.masterRole }}
{{ end -}}
{{- if eq $values.external.type "NodePort" -}}
host={{ $values.external.host | default "$NODE_IP" }}
case $host in *:*) host="[$host]" ;; esac
export EXTERNAL_ADDR=$host:$(({{ include "skua.groupPort" (list .root .number) }} + 4 * POD_INDEX))
{{ else if eq $values.external.type "LoadBalancer" -}}
export EXTERNAL_ADDR=$(cat /tmp/external-host):10911
{{ end -}}
exec skua broker -c /etc/skua/broker.conf
{{- end -}}

{{/* Only this container gets the pod's account for the API server. */}}
{{- define "skua.loadBalancerLookup" -}}
initContainers:
  - name: load-balancer
    {{- include "skua.image" .root | nindent 4 }}
    command: [sh, -ec, "skua load-balancer-host $POD_NAME-external >/tmp/external-host"]
    resources: {{ toJson .root.Values.broker.resources }}
    env: {{- include "skua.fieldVariable" (list "POD_NAME" "metadata.name") | nindent 6 }}
    volumeMounts:
      - { name: tmp, mountPath: /tmp }
      - { name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount }
{{- end -}}

{{- define "skua.accountVolume" -}}
- name: account
  projected:
    sources:
      - serviceAccountToken: { path: token }
      - configMap: { name: kube-root-ca.crt }
      - downwardAPI:
          items: [{ path: namespace, fieldRef: { fieldPath: metadata.namespace } }]
{{- end -}}
