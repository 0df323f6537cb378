{{/* The configuration files. They name no member and no count, so scaling restarts no pod. */}}

{{/* The file of a role. */}}
{{- define "chronik.config" -}}
{{- $ := first . }}{{ $role := last . }}
{{- $shared := include "chronik.settings.shared" . | fromYaml }}
{{- $own := include (print "chronik.settings." $role) $ | fromYaml }}
{{- $all := mergeOverwrite $shared $own (get $.Values $role).config }}
{{- if and (eq $role "gateway") (include "chronik.registry.builtIn" $) }}
{{- $_ := set $all "schema-registry" (merge (dict "built-in" true) (get $all "schema-registry" | default dict)) }}
{{- end }}
{{- if ne $role "broker" }}
{{- /* The user's hosts add to those of the role's Service, which the hooks need. */}}
{{- $service := eq $role "controller" | ternary "rest" $role }}
{{- $security := get $all "security" | default dict | deepCopy }}
{{- $hosts := include "chronik.serviceHosts" (list $ $service) | fromJsonArray }}
{{- $hosts = concat $hosts (get $security "rest-hosts" | default list) }}
{{- $_ := set $all "security" (set $security "rest-hosts" $hosts) }}
{{- end }}
{{- include "chronik.toml" (list "" $all) | trim }}
{{- end }}

{{/* Takes `list PREFIX TABLE`. Helm's toToml would write the integers of a values file as floats. */}}
{{- define "chronik.toml" -}}
{{- range $key, $value := last . }}
{{- $path := print (first $) (regexMatch "^[A-Za-z0-9_-]+$" $key | ternary $key (toRawJson $key)) }}
{{- if kindIs "map" $value }}
{{- include "chronik.toml" (list (print $path ".") $value) }}
{{- else if not (kindIs "invalid" $value) }}
{{ $path }} = {{ toRawJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "chronik.settings.shared" -}}
{{- $ := first . }}{{ $role := last . -}}
data-dir: /data
{{- include "chronik.oauth.settings" . }}
{{- include "chronik.sso.settings" . }}
# The first seed has an address that never changes, so no DNS cache delays it. The second lists every controller.
{{ eq $role "controller" | ternary "discovery" "controllers" }}:
  - {{ include "chronik.host" (list $ "seed") }}:7001
  - srv:_rpc._tcp.{{ include "chronik.host" (list $ "controller") }}
{{- if and $.Values.bucket.url (ne $role "gateway") }}
bucket:
  {{- range $key, $value := pick $.Values.bucket "url" "endpoint" "region" }}
  {{ $key }}: {{ $value | default nil | toJson }}
  {{- end }}
{{- end }}
telemetry:
  otlp-endpoint: {{ $.Values.traces.endpoint | default nil | toJson }}
  trace-sample-ratio: {{ toJson $.Values.traces.sampleRatio }}
{{- if $.Values.security.enabled }}
  metrics-password-file: /etc/chronik/passwords/metrics
service-tls:
  {{- include "chronik.settings.certificate" "tls" | nindent 2 }}
  ca-file: /etc/chronik/tls/ca.crt
  {{- if $.Values.security.crlConfigMap }}
  crl-file: /etc/chronik/crl/ca.crl
  {{- end }}
http-tls:
  {{- include "chronik.settings.certificate" "tls" | nindent 2 }}
{{- end }}
{{- end }}

{{- define "chronik.settings.certificate" -}}
cert-file: /etc/chronik/{{ . }}/tls.crt
key-file: /etc/chronik/{{ . }}/tls.key
{{- end }}

{{- define "chronik.settings.controller" -}}
rpc-listen: "{{ .Values.listenHost }}:7001"
rest-listen: "{{ .Values.listenHost }}:8080"
{{- if .Values.security.enabled }}
security:
  rest-login: true
  admin-password-file: /etc/chronik/passwords/admin
  audit-log: "-"
{{- end }}
{{- end }}

{{- define "chronik.settings.broker" -}}
rpc-listen: "{{ .Values.listenHost }}:7101"
http-listen: "{{ .Values.listenHost }}:9645"
{{- if and (.Values.broker.walStorage).size (not .Values.broker.walStorage.vacate) }}
wal-dir: /wal
{{- end }}
rack: {{ .Values.rack.name | default nil | toJson }}
{{- end }}

{{/* A listener cannot change its protocol, so those with TLS have other names. */}}
{{- define "chronik.settings.gateway" -}}
{{- $secure := .Values.security.enabled }}
{{- $external := .Values.external }}
{{- $hasTokens := not (empty (.Values.security.oauth).config) }}
{{- $suffix := $secure | ternary "-tls" "" }}
{{- $host := include "chronik.host" (list . "gateway") -}}
http-listen: "{{ .Values.listenHost }}:9644"
rest-listen: "{{ .Values.listenHost }}:8090"
advertised-rest: {{ include "chronik.scheme" . }}://{{ $host }}:8090
rack: {{ .Values.rack.name | default nil | toJson }}
listeners:
  - inside{{ $suffix }}://{{ .Values.listenHost }}:9092
  {{- if $external.enabled }}
  - outside{{ $suffix }}://{{ .Values.listenHost }}:9094
  {{- end }}
advertised-listeners:
  - inside{{ $suffix }}://{{ $host }}:9092
  {{- if $external.enabled }}
  - outside{{ $suffix }}://{{ $external.host }}:{{ $external.port }}
  {{- end }}
broker-addresses: {{ include "chronik.addresses.setting" . }}
listener:
  inside{{ $suffix }}:
    {{- include "chronik.settings.listener" (list $secure $hasTokens "tls") | nindent 4 }}
  {{- if $external.enabled }}
  {{- $folder := empty $external.tlsSecret | ternary "tls" "external-tls" }}
  {{- $listener := include "chronik.settings.listener" (list $secure $hasTokens $folder) | fromYaml }}
  {{- if not (hasPrefix "SASL" (dig "protocol" "SASL" ($external.listener | default dict))) }}
  {{- $_ := unset $listener "sasl-mechanisms" }}
  {{- end }}
  {{- $clientAuth := get ($external.listener | default dict) "client-auth" }}
  {{- if and .Values.security.crlConfigMap (has $clientAuth (list "requested" "required")) }}
  {{- $_ := set $listener "client-crl-file" "/etc/chronik/crl/ca.crl" }}
  {{- end }}
  outside{{ $suffix }}: {{ mergeOverwrite $listener $external.listener | toJson }}
  {{- end }}
{{- if $secure }}
security:
  audit-log: "-"
  {{- if $hasTokens }}
  rest-tokens: true
  {{- end }}
{{- end }}
{{- end }}

{{/* Takes `list SECURE HAS_TOKENS FOLDER`. */}}
{{- define "chronik.settings.listener" -}}
{{- if first . -}}
protocol: SASL_SSL
{{- if index . 1 }}
sasl-mechanisms: [PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER]
{{- end }}
{{ include "chronik.settings.certificate" (last .) }}
{{- else -}}
protocol: PLAINTEXT
{{- end }}
{{- end }}
