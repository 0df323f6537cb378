{{- range $role := list "controller" "broker" "gateway" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "chronik.metadata" (list $ $role $role) | nindent 2 }}
data:
  {{- /* The next upgrade's first hook still sees this number. */}}
  {{- if ne $role "gateway" }}
  replicas: {{ (get $.Values $role).replicas | quote }}
  {{- else }}
  {{- /* The next upgrade keeps these, unless its values name a form. */}}
  {{- range include "chronik.sides" $ | splitList " " }}
  {{ . }}-form: {{ (include "chronik.addresses" (list $ .) | fromYaml).form }}
  {{- end }}
  {{- end }}
  chronik.toml: |
    {{- /* Not in the pods' checksum: only a controller with an empty disk reads it. */}}
    {{- if eq $role "controller" }}
    founder-count = {{ $.Values.controller.replicas }}
    {{- end }}
    {{- include "chronik.config" (list $ $role) | nindent 4 }}
{{- end }}
