{{- if .Values.iceberg.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "chronik.metadata" (list . "iceberg" "iceberg") | nindent 2 }}
data:
  chronik.toml: |
    {{- include "chronik.iceberg.config" . | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "chronik.metadata" (list . "iceberg" "iceberg") | nindent 2 }}
spec:
  # A second pod would add no row twice, but would repeat the work and leave unused files.
  replicas: 1
  strategy: { type: Recreate }
  selector:
    matchLabels:
      {{- include "chronik.selector" (list . "iceberg") | nindent 6 }}
  template:
    {{- $pod := include "chronik.iceberg.pod" . }}
    {{- include "chronik.merged" (list $pod .Values.iceberg.podTemplate) | nindent 4 }}
{{- end }}
