{{- /* Refuses values that the schema cannot judge. It renders nothing. */}}
{{- $name := include "chronik.name" . }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" $name) }}
  {{- fail (printf "%q must begin with a letter, and have no dot and at most 40 characters: set fullnameOverride" $name) }}
{{- end }}

{{- $factor := dig "topic-defaults" "replication-factor" 3 .Values.controller.config | int }}
{{- if lt (int .Values.broker.replicas) $factor }}
  {{- fail (printf "broker.replicas is below controller.config.topic-defaults.replication-factor, which is %d" $factor) }}
{{- end }}

{{- range list "controllers" "discovery" "founder-count" }}
  {{- if hasKey $.Values.controller.config . }}
    {{- fail (printf "controller.config.%s could found a second cluster: set only controller.replicas" .) }}
  {{- end }}
{{- end }}

{{- with .Values.external }}
  {{- if and .enabled (not .host) }}
    {{- fail "external.host is missing: set the name or address under which clients reach the load balancer" }}
  {{- end }}
  {{- if and .enabled (not (or $.Values.security.enabled .allowPlaintext)) }}
    {{- fail "external.enabled would open the cluster to anyone: set security.enabled, or external.allowPlaintext" }}
  {{- end }}
{{- end }}

{{- if and (or .Values.security.certManager.enabled .Values.external.tlsSecret) (not .Values.security.enabled) }}
  {{- fail "security.certManager.enabled and external.tlsSecret have no effect without security.enabled" }}
{{- end }}
