{{- /* The steps before and after Kubernetes changes the pods, and the test. Each runs commands of Skua. */ -}}
{{- $name := include "skua.name" . }}{{ $members := include "skua.members" . -}}
{{- $scale := list "skua cluster scale --yes --cluster" .Values.clusterName "--max-wait" .Values.scaling.maxWait -}}
{{- $refresh := int (get .Values.broker.config "clientRefreshMillis" | default 35000) -}}
{{- $scale = append $scale (printf "--client-refresh %d" (div (add $refresh 999) 1000)) -}}
{{- range .Values.scaling.leave }}{{ $scale = append $scale (printf "--leave %s" (squote .)) }}{{ end -}}
{{- range splitList " " (include "skua.groups" .) -}}
{{- $scale = append $scale (printf "%s=%s" . (include "skua.hosts" (list $ . $members "," "%[2]s"))) -}}
{{- end -}}
{{- $scale = join " " $scale -}}

{{- $file := dict }}{{ $passwords := list -}}
{{- range $topic := deepCopy .Values.topics -}}
{{- /* Queues at a new group would move the keys of an ordered topic. */ -}}
{{- if and (or (has (toString $topic.type) (list "fifo" "lite")) $topic.order) (not $topic.brokers) (not $topic.cluster) -}}
{{- $_ := set $topic "brokers" (list "broker-a") -}}
{{- end -}}
{{- $_ := set $file "topics" (append ($file.topics | default list) $topic) -}}
{{- end -}}
{{- with .Values.consumerGroups }}{{ $_ := set $file "groups" . }}{{ end -}}
{{- range $nth, $user := .Values.users -}}
{{- $variable := printf "PASSWORD_%d" $nth -}}
{{- $_ := set $file "users" (append ($file.users | default list) (set (omit $user "passwordSecret") "passwordEnv" $variable)) -}}
{{- $passwords = append $passwords (include "skua.secretVariable" (list $variable $user.passwordSecret.name $user.passwordSecret.key)) -}}
{{- end -}}

{{- $tool := dict "root" . "accounts" (list "admin") "resources" .Values.console.resources "extra" "restartPolicy: Never" -}}
{{- $running := printf "- name: VOTERS\n  valueFrom:\n    configMapKeyRef: { name: %s-release, key: voters }" $name -}}
{{- $before := printf "%s --prepare\n%s" $scale (include "skua.waitForVoters" .) -}}
{{- $before = merge (dict "part" "prepare" "on" "pre-upgrade,pre-rollback" "script" $before "env" $running) $tool -}}
{{- $after := merge (dict "part" "apply" "on" "post-install,post-upgrade,post-rollback" "script" $scale "env" (join "\n" $passwords)) $tool -}}
{{- if $file }}
{{- /* Brokers may restart meanwhile, so the command is repeated. Status 2 means that the file is wrong. */ -}}
{{- $apply := printf "for try in $(seq 30); do\n  skua apply --yes --cluster %s -f /etc/skua/cluster.yml && exit\n  [ $? != 2 ] || exit 2\n  sleep 2\ndone\nexit 1" .Values.clusterName -}}
{{- $after = merge (dict "config" true "script" (printf "%s\n%s" $scale $apply)) $after }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "skua.metadata" (list . "apply" "") | nindent 2 }}
data:
  cluster.yml: {{ toPrettyJson $file | toJson }}
{{- end }}
{{- range list $before $after }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "skua.metadata" (list $ .part "") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ .on }}
spec:
  backoffLimit: 0
  # The log says what was done, and what was left out.
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {{ merge (include "skua.selector" (list $ .part) | fromYaml) $.Values.podLabels | toJson }}
      annotations: {{ toJson $.Values.podAnnotations }}
    spec: {{- include "skua.pod" . | nindent 6 }}
{{- end }}
---
{{- $test := list "skua topic create helm-test --if-not-exists" "trap 'skua topic delete helm-test --yes' EXIT" }}
{{- $test = concat $test (list "echo hello | skua produce helm-test" "skua consume helm-test | grep hello") }}
{{- $test = append $test (printf "nc -w 5 %s-grpc 8081 </dev/null >/dev/null" $name) }}
apiVersion: v1
kind: Pod
metadata:
  {{- include "skua.metadata" (list . "test" "") | nindent 2 }}
  annotations:
    helm.sh/hook: test
spec: {{- include "skua.pod" (merge (dict "part" "test" "script" (join "\n" $test)) $tool) | nindent 2 }}
