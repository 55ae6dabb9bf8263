{{/* The balancer's port for the group with this number. Old clients send to the port minus 2. */}}
{{- define "skua.balancerPort" -}}
{{ add 20911 (mul 4 .) }}
{{- end -}}

{{- define "skua.balancerConfig" -}}
global
    maxconn {{ int .Values.balancer.maxConnections }}
defaults
    mode tcp
    timeout connect 200ms
    timeout check 500ms
    timeout client 1h
    timeout server 1h
    retries 25
    option redispatch 1
frontend probe
    bind :::8404 v4v6
    mode http
    monitor-uri /ready
{{- range $number, $group := splitList " " (include "skua.groups" .) }}
{{- $port := include "skua.balancerPort" $number }}
listen {{ $group }}
    bind :::{{ $port }},:::{{ sub $port 2 }} v4v6
    option httpchk GET /master
    default-server check port 10914 inter 200ms fastinter 50ms fall 3 rise 1 on-marked-down shutdown-sessions
    {{ include "skua.hosts" (list $ $group $.Values.members "\n    " "server n%d %s:10911") }}
    server election 127.0.0.1:1 backup no-check
{{- end }}
{{ end -}}
