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

{{- with .Values.security.oauth }}
  {{- if and .config (not $.Values.security.enabled) }}
    {{- fail "security.oauth has no effect without security.enabled" }}
  {{- end }}
  {{- if and (or .config .caSecret .keysFromKubernetes) (not (and (.config).issuer (.config).audience)) }}
    {{- fail "security.oauth.config needs issuer and audience" }}
  {{- end }}
  {{- if and .caSecret .keysFromKubernetes }}
    {{- fail "security.oauth.keysFromKubernetes uses the CA of Kubernetes: remove security.oauth.caSecret" }}
  {{- end }}
  {{- /* A release may have these values already. An upgrade keeps them, since the tokens of service accounts work. */}}
  {{- if and $.Release.IsInstall .keysFromKubernetes ($.Values.security.sso).clientId }}
    {{- fail (print "security.sso cannot sign people on at Kubernetes: put your company's provider into "
      "security.oauth.config, and move Kubernetes with keysFromKubernetes to security.oauth.providers.NAME") }}
  {{- end }}
  {{- range $name, $provider := .providers }}
    {{- $value := print "security.oauth.providers." $name }}
    {{- if kindIs "invalid" $provider }}
    {{- else if not $.Values.security.oauth.config }}
      {{- fail (print $value " is a further provider: put the first one into security.oauth.config") }}
    {{- else if not (and $provider.issuer $provider.audience) }}
      {{- fail (print $value " needs issuer and audience") }}
    {{- else if and $provider.caSecret $provider.keysFromKubernetes }}
      {{- fail (print $value ".keysFromKubernetes uses the CA of Kubernetes: remove its caSecret") }}
    {{- end }}
  {{- end }}
{{- end }}

{{- with .Values.security.sso }}
  {{- $isComplete := and .clientId .consoleUrls ($.Values.security.oauth).config }}
  {{- if and (or .clientId .existingSecret .consoleUrls) (not $isComplete) }}
    {{- fail "security.sso needs clientId, consoleUrls and security.oauth.config" }}
  {{- end }}
{{- end }}

{{- if and .Values.apply.files (not .Values.apply.file) }}
  {{- fail "apply.files has no effect without apply.file" }}
{{- end }}
{{- with .Values.apply.file }}
  {{- if not (regexMatch "[\\[=#]" .) }}
    {{- fail "apply.file takes the text of the file, not its name: use --set-file apply.file=FILE" }}
  {{- end }}
{{- end }}

{{- if and (include "chronik.registry.builtIn" .) (include "chronik.registry.outside" .) }}
  {{- fail "schemaRegistry.builtIn excludes the gateways' schema-registry.url: set it to auto, or remove the URL" }}
{{- end }}

{{- $taken := list 8090 9092 9094 9644 }}
{{- range $side := include "chronik.sides" . | splitList " " }}
  {{- $own := include "chronik.addresses" (list $ $side) | fromYaml }}
  {{- if eq $own.form "pooled" }}
    {{- fail (printf "%s.form is pooled, which was removed: set it to one-node, which uses the same port" $own.value) }}
  {{- else if eq $own.form "names" }}
    {{- if regexMatch "^[0-9.]*$" $own.domain }}
      {{- fail (printf "%s.domain is missing: the form names needs a domain with a wildcard record" $own.value) }}
    {{- end }}
    {{- $listener := eq $side "outside" | ternary $.Values.external.listener dict | default dict }}
    {{- if not (or $.Values.security.enabled (get $listener "proxy-protocol-from")) }}
      {{- fail (printf "%s.form is names, which needs TLS: set security.enabled" $own.value) }}
    {{- end }}
  {{- end }}
  {{- range $id := until (int (max $own.count (eq $own.form "ports" | ternary $own.named 0))) }}
    {{- $port := add $own.podBase $id 1 | int }}
    {{- if or (has $port $taken) (lt $port 1024) (gt (max $port (add $own.base $id 1)) 65535) }}
      {{- fail (printf "external.addresses.portBase gives broker %d the pod's port %d, which is taken or out of range"
        (add1 $id) $port) }}
    {{- end }}
    {{- $taken = append $taken $port }}
  {{- end }}
{{- end }}

{{- if and (or .Values.security.certManager.enabled .Values.external.tlsSecret) (not .Values.security.enabled) }}
  {{- fail "security.certManager.enabled and external.tlsSecret have no effect without security.enabled" }}
{{- end }}
{{- if and .Values.security.crlConfigMap (not .Values.security.enabled) }}
  {{- fail "security.crlConfigMap has no effect without security.enabled" }}
{{- end }}

{{- if .Values.iceberg.enabled }}
  {{- $config := .Values.iceberg.config | default dict }}
  {{- if not (and $config.topics ($config.catalog).url ($config.bucket).url) }}
    {{- fail "iceberg.config needs topics, catalog.url and bucket.url" }}
  {{- end }}
  {{- if and .Values.security.enabled (not .Values.iceberg.login.passwordSecret) }}
    {{- fail "iceberg.login.passwordSecret is missing: with security.enabled, the Iceberg service needs a login" }}
  {{- end }}
  {{- if and .Values.image.digest (not .Values.iceberg.image.digest) }}
    {{- fail "iceberg.image.digest is missing: image.digest does not apply to the image of the Iceberg service" }}
  {{- end }}
  {{- /* Without a registry, values become bytes for good. So that must not happen by accident. */}}
  {{- if not (or (include "chronik.registry.builtIn" .) (hasKey $config "schema-registry")) }}
    {{- fail (print "the Iceberg service has no schema registry: set schemaRegistry.builtIn=true or "
      "iceberg.config.schema-registry.url, or set iceberg.config.schema-registry to {} to keep values as bytes") }}
  {{- end }}
{{- end }}
