{{/* Names and labels. Templates that take a role get `list $ ROLE`. */}}

{{/*
The check is here because every file begins with a name, and checks.yaml is not rendered first. It looks for a key that
is new in 0.5, that users seldom set, and that they have no reason to remove with null.
*/}}
{{- define "chronik.name" -}}
{{- if not (hasKey (.Values.iceberg | default dict) "image") }}
  {{- fail "the reused values are from a chart before 0.5: use --reset-then-reuse-values instead of --reuse-values" }}
{{- end }}
{{- $name := contains "chronik" .Release.Name | ternary .Release.Name (print .Release.Name "-chronik") -}}
{{- .Values.fullnameOverride | default $name -}}
{{- end }}

{{- define "chronik.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The full name of the Service NAME-SUFFIX. Takes `list $ SUFFIX`. */}}
{{- define "chronik.host" -}}
{{ include "chronik.name" (first .) }}-{{ last . }}.{{ include "chronik.domain" (first .) }}
{{- end }}

{{/*
The names of a Service that its port must accept, as JSON. Takes `list $ SUFFIX`. NAME.NAMESPACE is left out, because a
namespace such as dev makes it a public name, which a web page could own.
*/}}
{{- define "chronik.serviceHosts" -}}
{{- $short := printf "%s-%s.%s.svc" (include "chronik.name" (first .)) (last .) (first .).Release.Namespace -}}
{{ list $short (include "chronik.host" .) | toJson }}
{{- end }}

{{/* The components that have pods all the time, separated by spaces. */}}
{{- define "chronik.components" -}}
controller broker gateway{{ if .Values.iceberg.enabled }} iceberg{{ end }}
{{- end }}

{{- define "chronik.scheme" -}}
{{ .Values.security.enabled | ternary "https" "http" }}
{{- end }}

{{- define "chronik.tlsSecret" -}}
{{- $ := first . -}}
{{ get $.Values.security.tlsSecrets (last .) | default (printf "%s-%s-tls" (include "chronik.name" $) (last .)) }}
{{- end }}

{{- define "chronik.passwordsSecret" -}}
{{ .Values.security.passwordsSecret | default (print (include "chronik.name" .) "-passwords") }}
{{- end }}

{{- define "chronik.selector" -}}
app.kubernetes.io/name: chronik
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes `list $ SUFFIX COMPONENT`. The labels come last, so that more can follow. */}}
{{- define "chronik.metadata" -}}
{{- $ := first . -}}
name: {{ include "chronik.name" $ }}{{ with index . 1 }}-{{ . }}{{ end }}
namespace: {{ $.Release.Namespace | quote }}
labels:
  {{- include "chronik.selector" . | nindent 2 }}
  app.kubernetes.io/managed-by: {{ $.Release.Service }}
  helm.sh/chart: {{ $.Chart.Name }}-{{ $.Chart.Version | replace "+" "_" }}
{{- end }}
