{{- if .Values.security.certManager.enabled }}
{{- $name := include "chronik.name" . }}
{{- $issuer := .Values.security.certManager.issuerRef }}
{{- if not $issuer }}
{{- $issuer = dict "name" (print $name "-ca") }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "chronik.metadata" (list . "self-signed" "ca") | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "chronik.metadata" (list . "ca" "ca") | nindent 2 }}
spec:
  isCA: true
  commonName: {{ $name }}-ca
  secretName: {{ $name }}-ca
  duration: 87600h0m0s
  # With the same key, certificates from before and after a renewal of the CA accept each other.
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Never }
  issuerRef: { name: {{ $name }}-self-signed }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "chronik.metadata" (list . "ca" "ca") | nindent 2 }}
spec:
  ca: { secretName: {{ $name }}-ca }
{{- end }}

{{- range $role := list "controller" "broker" "gateway" }}
{{- $host := include "chronik.host" (list $ $role) }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "chronik.metadata" (list $ $role $role) | nindent 2 }}
spec:
  commonName: {{ $name }}-{{ $role }}
  secretName: {{ include "chronik.tlsSecret" (list $ $role) | quote }}
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Always }
  usages: [digital signature, server auth, client auth]
  issuerRef: {{ toJson $issuer }}
  uris: ["chronik://service/{{ $role }}"]
  dnsNames:
    {{- if eq $role "gateway" }}
    - {{ $host }}
    {{- range include "chronik.sides" $ | splitList " " }}
    {{- $domain := (include "chronik.addresses" (list $ .) | fromYaml).domain }}
    {{- if and $domain (or (eq . "inside") (not $.Values.external.tlsSecret)) }}
    - "*.{{ $domain }}"
    {{- end }}
    {{- end }}
    {{- else }}
    - "*.{{ $host }}"
    {{- end }}
    {{- if eq $role "controller" }}
    - {{ include "chronik.host" (list $ "seed") }}
    - {{ include "chronik.host" (list $ "rest") }}
    {{- end }}
  {{- if and (eq $role "gateway") $.Values.external.enabled (not $.Values.external.tlsSecret) }}
  {{- if regexMatch "^[0-9.]+$" $.Values.external.host }}
  ipAddresses:
  {{- end }}
    - {{ quote $.Values.external.host }}
  {{- end }}
{{- end }}
{{- end }}
