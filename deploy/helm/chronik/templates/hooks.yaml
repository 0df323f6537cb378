{{- if .Values.scaling.enabled }}
{{- $brokers := print "--brokers=" .Values.broker.replicas }}
{{- $host := printf "%s-controller-{id}.%s" (include "chronik.name" .) (include "chronik.host" (list . "controller")) }}
{{- /* Argo CD's rollback runs no hooks, but it keeps the order of waves. */}}
{{- $argoCd := toString .Values.scaling.argoCd }}
{{- if not (has $argoCd (list "true" "false")) }}
  {{- /* Helm runs hooks only if it sees the cluster. Without a cluster, even a list is empty. */}}
  {{- $argoCd = not (or .Release.IsUpgrade (lookup "v1" "Service" .Release.Namespace "")) | toString }}
{{- end }}
{{- $waves := eq $argoCd "true" | ternary (dict "prepare" "-1" "finish" "1") dict }}
{{- $counts := include "chronik.previousCounts" . }}
{{- $prepare := list "cluster" "scale" "prepare" "--if-reachable" $brokers
  (print "--controllers=" .Values.controller.replicas)
  (print "--rpc-address=" $host ":7001")
  (print "--rest-address=" $host ":8080") }}
---
{{ include "chronik.job" (dict
  "root" . "name" "scale-prepare" "events" "pre-upgrade" "wave" $waves.prepare
  "retries" 0 "env" $counts "args" $prepare) }}
---
{{ include "chronik.job" (dict
  "root" . "name" "scale-back" "events" "pre-rollback" "retries" 0
  "env" (print $counts "\n- { name: CHRONIK_SCALE_ROLLBACK, value: 'true' }") "args" $prepare) }}
---
{{ include "chronik.job" (dict
  "root" . "name" "scale-finish" "events" "post-upgrade,post-rollback" "wave" $waves.finish "retries" 2
  "args" (list "cluster" "scale" "finish" "--if-reachable" $brokers)) }}
{{- end }}

{{- /* Brokers ask as this user whether they may stop, and so need no administrator's password. */}}
{{- if and .Values.security.enabled .Values.broker.stopCheckSeconds }}
---
{{ include "chronik.job" (dict
  "root" . "name" "create-user" "events" "post-install,post-upgrade" "retries" 6
  "args" (list "user" "create" "stop-check" "--if-missing" "--role=read"
    "--password-file=/etc/chronik/passwords/stop-check")) }}
{{- end }}
---
{{ include "chronik.job" (dict
  "root" . "name" "test" "events" "test" "retries" 0
  "args" (list "cluster" "health" "--wait=2m")) }}

{{- define "chronik.previousCounts" -}}
{{- range list "broker" "controller" }}
- name: CHRONIK_PREVIOUS_{{ upper . }}S
  valueFrom:
    configMapKeyRef: { name: {{ include "chronik.name" $ }}-{{ . }}, key: replicas, optional: true }
{{- end }}
{{- end }}
