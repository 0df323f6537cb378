{{/* The built-in schema registry. Templates take `$`, and give "true" or nothing. */}}

{{/* Whether gateways serve it. */}}
{{- define "chronik.registry.builtIn" -}}
{{- $wanted := toString .Values.schemaRegistry.builtIn }}
{{- $setting := get (get (.Values.gateway.config | default dict) "schema-registry" | default dict) "built-in" }}
{{- if kindIs "bool" $setting }}{{ $wanted = toString $setting }}{{ end }}
{{- if eq $wanted "true" -}}
  true
{{- else if and (eq $wanted "auto") (not (include "chronik.registry.outside" .)) }}
  {{- include "chronik.registry.auto" . }}
{{- end }}
{{- end }}

{{/* A release keeps what it has. Without a cluster, even a list is empty, and an installation may be an upgrade. */}}
{{- define "chronik.registry.auto" -}}
{{- $data := (lookup "v1" "ConfigMap" .Release.Namespace (print (include "chronik.name" .) "-gateway")).data }}
{{- if $data }}
  {{- if regexMatch "(?m)^schema-registry\\.built-in = true$" (get $data "chronik.toml") }}true{{ end }}
{{- else if and .Release.IsInstall (lookup "v1" "Service" .Release.Namespace "") -}}
  true
{{- end }}
{{- end }}

{{/* Whether the values name an outside registry, which excludes the built-in one. */}}
{{- define "chronik.registry.outside" -}}
{{- with .Values.gateway }}
{{- $inEnvironment := list .env .podTemplate | toJson | contains "\"CHRONIK_GATEWAY_SCHEMA_REGISTRY__URL\"" }}
{{- if or $inEnvironment (get (.config | default dict) "schema-registry" | default dict).url }}true{{ end }}
{{- end }}
{{- end }}
