{{- range $role := list "controller" "broker" "gateway" }}
{{- if (get $.Values $role).disruptionBudget }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "chronik.metadata" (list $ $role $role) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "chronik.selector" (list $ $role) | nindent 6 }}
{{- end }}
{{- end }}
