{{/*
A hook that runs one `chronik` command. Takes a dict with root, name, events, retries, args, and perhaps env, weight,
and files: a volume's configMap, for /etc/chronik/files. With a wave, it is an ordinary object instead, which Argo CD
creates again in that wave of each sync.
*/}}
{{- define "chronik.job" -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "chronik.metadata" (list .root .name "job") | nindent 2 }}
  annotations:
    {{- if .wave }}
    argocd.argoproj.io/sync-wave: {{ quote .wave }}
    argocd.argoproj.io/sync-options: Force=true,Replace=true
    {{- else }}
    helm.sh/hook: {{ .events }}
    {{- with .weight }}
    helm.sh/hook-weight: {{ quote . }}
    {{- end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    {{- end }}
spec:
  backoffLimit: {{ .retries }}
  {{- if not .wave }}
  ttlSecondsAfterFinished: 86400
  {{- end }}
  template:
    {{- include "chronik.merged" (list (include "chronik.job.pod" .) .root.Values.jobs.podTemplate) | nindent 4 }}
{{- end }}

{{/* Argo CD runs upgrade hooks before the first installation too, so the pod starts without the chart's objects. */}}
{{- define "chronik.job.pod" -}}
{{- $ := .root -}}
metadata:
  labels:
    {{- include "chronik.selector" (list $ "job") | nindent 4 }}
spec:
  {{- include "chronik.podBasics" (list $ "controller") | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: command
      {{- include "chronik.containerBasics" $ | nindent 6 }}
      args: {{ toJson .args }}
      resources: {{ toJson $.Values.jobs.resources }}
      env:
        {{- include "chronik.commandEnv" (list $ "admin") | nindent 8 }}
        {{- .env | default "" | nindent 8 }}
  {{- if or $.Values.security.enabled .files }}
      volumeMounts:
        {{- if $.Values.security.enabled }}
        {{- include "chronik.secretMounts" $ | nindent 8 }}
        {{- end }}
        {{- if .files }}
        - { name: files, mountPath: /etc/chronik/files, readOnly: true }
        {{- end }}
  volumes:
  {{- end }}
  {{- with .files }}
    - { name: files, configMap: {{ toJson . }} }
  {{- end }}
  {{- if $.Values.security.enabled }}
    - name: tls
      secret:
        secretName: {{ include "chronik.tlsSecret" (list $ "controller") | quote }}
        items: [{ key: ca.crt, path: ca.crt }]
        optional: true
    - name: passwords
      secret: { secretName: {{ include "chronik.passwordsSecret" $ | quote }}, optional: true }
  {{- end }}
{{- end }}
