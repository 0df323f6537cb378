{{/* The identity provider. Values that are reused from 0.2 have no security.oauth. */}}

{{/* The table `oauth` of controllers and gateways. Takes `list $ ROLE`, as the next two do. */}}
{{- define "chronik.oauth.settings" -}}
{{- $oauth := (first .).Values.security.oauth | default dict }}
{{- if and $oauth.config (ne (last .) "broker") }}
{{- $table := dict }}
{{- if or $oauth.caSecret $oauth.keysFromKubernetes }}
{{- $_ := set $table "ca-file" "/etc/chronik/oauth/ca.crt" }}
{{- end }}
{{- if $oauth.keysFromKubernetes }}
{{- $_ := set $table "jwks-url" "https://kubernetes.default.svc/openid/v1/jwks" }}
{{- $_ := set $table "jwks-token-file" "/etc/chronik/oauth/token" }}
{{- end }}
oauth: {{ mergeOverwrite $table $oauth.config | toJson }}
{{- end }}
{{- end }}

{{- define "chronik.oauth.mount" -}}
{{- if include "chronik.oauth.volume" . }}
- { name: oauth, mountPath: /etc/chronik/oauth, readOnly: true }
{{- end }}
{{- end }}

{{- define "chronik.oauth.volume" -}}
{{- $oauth := (first .).Values.security.oauth | default dict }}
{{- if eq (last .) "broker" }}
{{- else if $oauth.keysFromKubernetes }}
- name: oauth
  projected:
    sources:
      - serviceAccountToken: { path: token }
      - configMap: { name: kube-root-ca.crt }
{{- else if $oauth.caSecret }}
- name: oauth
  secret: { secretName: {{ quote $oauth.caSecret }}, items: [{ key: ca.crt, path: ca.crt }] }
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
