{{- range $suffix, $role := dict "controller" "controller" "broker" "broker" "seed" "controller" }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "chronik.metadata" (list $ $suffix $role) | nindent 2 }}
spec:
  {{- if ne $suffix "seed" }}
  clusterIP: None
  {{- end }}
  # Members get ready only after they have found each other.
  publishNotReadyAddresses: true
  selector:
    {{- include "chronik.selector" (list $ $role) | nindent 4 }}
  ports:
    - { name: rpc, port: {{ eq $role "broker" | ternary 7101 7001 }}, targetPort: rpc }
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "chronik.metadata" (list . "rest" "controller") | nindent 2 }}
spec:
  selector:
    {{- include "chronik.selector" (list . "controller") | nindent 4 }}
  ports:
    - { name: rest, port: 8080, targetPort: http }
{{- range $role := list "controller" "broker" }}
---
# Its name has no address once all pods of the role are terminating, which ends the hold of their stop checks. Other
# Services still lead to such pods, and the deletion of a namespace removes them only afterwards.
apiVersion: v1
kind: Service
metadata:
  {{- include "chronik.metadata" (list $ (print $role "-ready") $role) | nindent 2 }}
spec:
  clusterIP: None
  selector:
    {{- include "chronik.selector" (list $ $role) | nindent 4 }}
  ports:
    - { name: rpc, port: {{ eq $role "broker" | ternary 7101 7001 }}, targetPort: rpc }
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "chronik.metadata" (list . "gateway" "gateway") | nindent 2 }}
  annotations: {{ toJson .Values.gateway.service.annotations }}
spec:
  {{- include "chronik.merged" (list (include "chronik.service.gateway" .) .Values.gateway.service.spec) | nindent 2 }}
{{- if .Values.external.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "chronik.metadata" (list . "external" "gateway") | nindent 2 }}
  annotations: {{ toJson .Values.external.service.annotations }}
spec:
  {{- $spec := include "chronik.service.external" . }}
  {{- include "chronik.merged" (list $spec .Values.external.service.spec) | nindent 2 }}
{{- end }}

{{- define "chronik.service.gateway" -}}
selector:
  {{- include "chronik.selector" (list . "gateway") | nindent 2 }}
ports:
  - { name: kafka, port: 9092, targetPort: kafka }
  - { name: console, port: 8090, targetPort: console }
  {{- include "chronik.addresses.servicePorts" (list . "inside") | indent 2 }}
{{- end }}

{{- define "chronik.service.external" -}}
type: {{ .Values.external.type }}
selector:
  {{- include "chronik.selector" (list . "gateway") | nindent 2 }}
ports:
  - name: kafka
    port: {{ .Values.external.port }}
    targetPort: external
    {{- if eq .Values.external.type "NodePort" }}
    nodePort: {{ .Values.external.port }}
    {{- end }}
  {{- include "chronik.addresses.servicePorts" (list . "outside") | indent 2 }}
{{- end }}
