{{/* Names and addresses. Each server has a Service of its own, so its address outlives its pod. */}}

{{- define "skua.name" -}}
{{- $name := ternary .Release.Name (printf "%s-skua" .Release.Name) (contains "skua" .Release.Name) -}}
{{- if gt (len $name) 40 }}{{ fail (printf "the name %s has more than 40 characters" $name) }}{{ end -}}
{{- $name -}}
{{- end -}}

{{- define "skua.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "skua.members" -}}
{{ ternary 1 .Values.members (eq .Values.mode "single") }}
{{- end -}}

{{/* The broker names, separated by blanks. */}}
{{- define "skua.groups" -}}
{{- range $nth := until (int .Values.groups) }}{{ if $nth }} {{ end }}broker-{{ printf "%c" (add 97 $nth) }}{{ end -}}
{{- end -}}

{{/* The hosts of a StatefulSet: list ROOT PART COUNT SEPARATOR FORMAT. The format gets the number and the host. */}}
{{- define "skua.hosts" -}}
{{- $root := index . 0 }}{{ $part := index . 1 }}{{ $format := index . 4 }}{{ $all := list -}}
{{- range $nth := until (int (index . 2)) -}}
{{- $host := printf "%s-%s-%d.%s" (include "skua.name" $root) $part $nth (include "skua.domain" $root) -}}
{{- $all = append $all (printf $format $nth $host) -}}
{{- end -}}
{{- join (index . 3) $all -}}
{{- end -}}

{{- define "skua.nameServers" -}}
{{ include "skua.hosts" (list . "namesrv" .Values.nameServer.replicas ";" "%[2]s:9876") }}
{{- end -}}

{{/* The HTTP addresses of all servers that elect a leader, without the last N of each group: list ROOT N */}}
{{- define "skua.voters" -}}
{{- $root := index . 0 }}{{ $without := index . 1 }}{{ $mode := $root.Values.mode -}}
{{- if eq $mode "controller" -}}
{{ include "skua.hosts" (list $root "controller" (sub $root.Values.controller.replicas $without) "" " %[2]s:9881") }}
{{- end -}}
{{- if has $mode (list "raft" "controller") -}}
{{- range splitList " " (include "skua.groups" $root) -}}
{{ include "skua.hosts" (list $root . (sub $root.Values.members $without) "" " %[2]s:10914") }}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
Kubernetes replaces the last pod of a group first, also while another one is down. So this script waits
for the others. $VOTERS has those of the running release.
*/}}
{{- define "skua.waitForVoters" -}}
for server in {{ include "skua.voters" (list . 1) }}; do
  case "$VOTERS " in *" $server "*) ;; *) continue ;; esac
  for try in $(seq 120); do
    timeout 5 wget -q -O /dev/null "http://$server/ready" 2>/dev/null && continue 2
    sleep 1
  done
  echo "$server is not ready, so a restart of another pod could stop its group."
  echo "Repair it first. If this upgrade repairs it, add --no-hooks."
  exit 1
done
{{- end -}}

{{/* The node port of the first member of a group: list ROOT NUMBER. Each member takes four ports. */}}
{{- define "skua.groupPort" -}}
{{ add (index . 0).Values.external.firstPort 22 (mul 40 (index . 1)) }}
{{- end -}}

{{/* list ROOT PART */}}
{{- define "skua.selector" -}}
app.kubernetes.io/name: skua
app.kubernetes.io/instance: {{ (index . 0).Release.Name | quote }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end -}}

{{/* The name and the labels of an object: list ROOT PART SUFFIX */}}
{{- define "skua.metadata" -}}
{{- $root := index . 0 -}}
name: {{ include "skua.name" $root }}-{{ index . 1 }}{{ index . 2 }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "skua.selector" . | nindent 2 }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
  app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
{{- end -}}
