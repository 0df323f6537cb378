{{/* What the pods of services and of jobs have in common. */}}

{{/* Takes `list YAML OVERRIDES`. */}}
{{- define "chronik.merged" -}}
{{- $base := fromYaml (first .) }}
{{- with $base.Error }}{{ fail . }}{{ end }}
{{- mergeOverwrite $base (last .) | toYaml }}
{{- end }}

{{/* The start of a pod's spec, on the nodes of a role. */}}
{{- define "chronik.podBasics" -}}
{{- $ := first . -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{ toJson $.Values.podSecurityContext }}
{{- with $.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key, $value := pick (get $.Values (last .)) "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "chronik.containerBasics" -}}
{{- with .Values.image -}}
{{- $version := empty .digest | ternary (print ":" (.tag | default $.Chart.AppVersion)) (print "@" .digest) -}}
image: {{ print .repository $version | quote }}
imagePullPolicy: {{ .pullPolicy }}
{{- end }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* The variables with which `chronik` commands reach the cluster. Takes `list $ KEY`, a key of the passwords. */}}
{{- define "chronik.commandEnv" -}}
{{- $ := first . }}{{ $key := last . -}}
- name: CHRONIK_REST_URL
  value: {{ include "chronik.scheme" $ }}://{{ include "chronik.host" (list $ "rest") }}:8080
{{- if $.Values.security.enabled }}
{{- $admin := dig "security" "admin-user" "admin" $.Values.controller.config }}
- { name: CHRONIK_CA_FILE, value: /etc/chronik/tls/ca.crt }
- { name: CHRONIK_USER, value: {{ eq $key "admin" | ternary $admin $key | quote }} }
- { name: CHRONIK_PASSWORD_FILE, value: /etc/chronik/passwords/{{ $key }} }
{{- end }}
{{- end }}

{{- define "chronik.secretMounts" -}}
- { name: tls, mountPath: /etc/chronik/tls, readOnly: true }
- { name: passwords, mountPath: /etc/chronik/passwords, readOnly: true }
{{- end }}
