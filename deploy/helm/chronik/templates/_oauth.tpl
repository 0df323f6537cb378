{{/* The identity providers. */}}

{{/*
The providers of a role by the name of their volume, which is also their folder. Each has its settings, and the chart's
own keys caSecret and keysFromKubernetes. Takes `list $ ROLE`, as the next three do.
*/}}
{{- define "chronik.oauth.providers" -}}
{{- $oauth := (first .).Values.security.oauth | default dict }}
{{- $all := dict }}
{{- if and $oauth.config (ne (last .) "broker") }}
{{- $_ := set $all "oauth" (merge (pick $oauth "caSecret" "keysFromKubernetes") $oauth.config) }}
{{- range $name, $provider := $oauth.providers }}
{{- /* Helm keeps the null with which an upgrade removes a provider. */}}
{{- if $provider }}{{ $_ := set $all (print "provider-" $name) $provider }}{{ end }}
{{- end }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{/* The tables `oauth` and `provider.NAME` of controllers and gateways. */}}
{{- define "chronik.oauth.settings" -}}
{{- $further := dict }}
{{- range $volume, $provider := include "chronik.oauth.providers" . | fromJson }}
{{- $table := dict }}
{{- if or $provider.caSecret $provider.keysFromKubernetes }}
{{- $_ := set $table "ca-file" (printf "/etc/chronik/%s/ca.crt" $volume) }}
{{- end }}
{{- if $provider.keysFromKubernetes }}
{{- $_ := set $table "jwks-url" "https://kubernetes.default.svc/openid/v1/jwks" }}
{{- $_ := set $table "jwks-token-file" (printf "/etc/chronik/%s/token" $volume) }}
{{- end }}
{{- $table = mergeOverwrite $table (omit $provider "caSecret" "keysFromKubernetes") }}
{{- if eq $volume "oauth" }}
oauth: {{ toJson $table }}
{{- else }}
{{- $_ := set $further (trimPrefix "provider-" $volume) $table }}
{{- end }}
{{- end }}
{{- with $further }}
provider: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "chronik.oauth.mount" -}}
{{- range include "chronik.oauth.volume" . | fromYamlArray }}
- { name: {{ .name }}, mountPath: /etc/chronik/{{ .name }}, readOnly: true }
{{- end }}
{{- end }}

{{- define "chronik.oauth.volume" -}}
{{- range $volume, $provider := include "chronik.oauth.providers" . | fromJson }}
{{- if $provider.keysFromKubernetes }}
- name: {{ $volume }}
  projected:
    sources:
      - serviceAccountToken: { path: token }
      - configMap: { name: kube-root-ca.crt }
{{- else if $provider.caSecret }}
- name: {{ $volume }}
  secret: { secretName: {{ quote $provider.caSecret }}, items: [{ key: ca.crt, path: ca.crt }] }
{{- end }}
{{- end }}
{{- end }}

{{/* The table `sso`. Gateways get only the client id. Takes `list $ ROLE`, as the next two do. */}}
{{- define "chronik.sso.settings" -}}
{{- $sso := (first .).Values.security.sso | default dict }}
{{- if and $sso.clientId (ne (last .) "broker") }}
sso:
  client-id: {{ toJson $sso.clientId }}
  {{- if eq (last .) "controller" }}
  console-urls: {{ toJson $sso.consoleUrls }}
  scopes: {{ toJson $sso.scopes }}
  {{- if $sso.existingSecret }}
  client-secret-file: /etc/chronik/sso/client-secret
  {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "chronik.sso.mount" -}}
{{- if include "chronik.sso.volume" . }}
- { name: sso, mountPath: /etc/chronik/sso, readOnly: true }
{{- end }}
{{- end }}

{{- define "chronik.sso.volume" -}}
{{- $sso := (first .).Values.security.sso | default dict }}
{{- if and $sso.existingSecret (eq (last .) "controller") }}
- name: sso
  secret: { secretName: {{ quote $sso.existingSecret }}, items: [{ key: client-secret, path: client-secret }] }
{{- end }}
{{- end }}
