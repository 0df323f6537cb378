apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "chronik.metadata" (list . "gateway" "gateway") | nindent 2 }}
spec:
  {{- with .Values.gateway.replicas }}
  replicas: {{ . }}
  {{- end }}
  # A new gateway needs a controller to get ready, and a running one does not. So the old pod goes last.
  strategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 1 }
  selector:
    matchLabels:
      {{- include "chronik.selector" (list . "gateway") | nindent 6 }}
  template:
    {{- include "chronik.podTemplate" (list . "gateway") | nindent 4 }}
