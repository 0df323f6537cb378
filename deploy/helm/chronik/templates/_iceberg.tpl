{{/* The service that writes topics into Iceberg tables. It is a client of the gateways. Templates take `$`. */}}

{{- define "chronik.iceberg.config" -}}
{{- $all := mergeOverwrite (include "chronik.iceberg.settings" . | fromYaml) (.Values.iceberg.config | default dict) }}
{{- include "chronik.toml" (list "" $all) | trim }}
{{- end }}

{{- define "chronik.iceberg.settings" -}}
{{- $own := .Values.iceberg }}
{{- $gateway := include "chronik.host" (list . "gateway") }}
{{- $user := $own.login.user -}}
bootstrap: ["{{ $gateway }}:9092"]
http-listen: "{{ .Values.listenHost }}:9647"
telemetry:
  otlp-endpoint: {{ .Values.traces.endpoint | default nil | toJson }}
  trace-sample-ratio: {{ toJson .Values.traces.sampleRatio }}
{{- if .Values.security.enabled }}
credentials:
  protocol: SASL_SSL
  ca-file: /etc/chronik/tls/ca.crt
  username: {{ quote $user }}
  password-file: /etc/chronik/login/password
{{- end }}
{{- /* Another registry must not get the cluster's password. */}}
{{- if and (include "chronik.registry.builtIn" .) (not (dig "config" "schema-registry" "url" "" $own)) }}
schema-registry:
  url: {{ include "chronik.scheme" . }}://{{ $gateway }}:8090/registry
  {{- if .Values.security.enabled }}
  ca-file: /etc/chronik/tls/ca.crt
  user: {{ quote $user }}
  password-file: /etc/chronik/login/password
  {{- end }}
{{- end }}
{{- end }}

{{- define "chronik.iceberg.pod" -}}
{{- $own := .Values.iceberg }}
{{- $image := dict "repository" ($own.image.repository | default (print .Values.image.repository "-iceberg")) }}
{{- $_ := set $image "digest" $own.image.digest }}
{{- $_ = merge $image (pick .Values.image "tag" "pullPolicy") -}}
metadata:
  labels:
    {{- include "chronik.selector" (list . "iceberg") | nindent 4 }}
  annotations:
    checksum/config: {{ include "chronik.iceberg.config" . | sha256sum | quote }}
spec:
  {{- include "chronik.podBasics" (list . "iceberg") | nindent 2 }}
  {{- $account := coalesce $own.serviceAccountName .Values.serviceAccount.name (include "chronik.name" .) }}
  serviceAccountName: {{ quote $account }}
  containers:
    - name: iceberg
      {{- include "chronik.containerBasics" (dict "Chart" .Chart "Values" (dict "image" $image)) | nindent 6 }}
      args: [--config, /etc/chronik/config/chronik.toml]
      resources: {{ toJson $own.resources }}
      env: {{ $own.env | default list | toJson }}
      {{- with $own.credentialsSecret }}
      envFrom:
        - secretRef: { name: {{ quote . }} }
      {{- end }}
      ports:
        - { name: http, containerPort: 9647 }
      {{- range $kind, $timing := .Values.probes }}
      {{- $request := dict "path" (eq $kind "readiness" | ternary "/readyz" "/healthz") "port" "http" }}
      {{ $kind }}Probe: {{ merge (dict "httpGet" $request) $timing | toJson }}
      {{- end }}
      volumeMounts:
        - { name: config, mountPath: /etc/chronik/config, readOnly: true }
        {{- if .Values.security.enabled }}
        - { name: tls, mountPath: /etc/chronik/tls, readOnly: true }
        - { name: login, mountPath: /etc/chronik/login, readOnly: true }
        {{- end }}
        {{- range $own.volumeMounts }}
        - {{ toJson . }}
        {{- end }}
  volumes:
    - name: config
      configMap: { name: {{ include "chronik.name" . }}-iceberg }
    {{- if .Values.security.enabled }}
    # Only the CA. With the gateways' key, the pod could act as a member.
    - name: tls
      secret:
        secretName: {{ include "chronik.tlsSecret" (list . "gateway") | quote }}
        items: [{ key: ca.crt, path: ca.crt }]
    - name: login
      secret:
        secretName: {{ $own.login.passwordSecret | quote }}
        items: [{ key: password, path: password }]
    {{- end }}
    {{- range $own.volumes }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
