{{- /* Only incoming connections are limited. */}}
{{- $own := .Values.networkPolicy }}
{{- if $own.enabled }}
{{- $namespace := list (dict "podSelector" dict) }}
{{- $release := omit (include "chronik.selector" (list . "any") | fromYaml) "app.kubernetes.io/component" }}
{{- range $role := include "chronik.components" . | splitList " " }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "chronik.metadata" (list $ $role $role) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "chronik.selector" (list $ $role) | nindent 6 }}
  policyTypes: [Ingress]
  # A rule without `from` admits everyone, so an empty list gets no rule.
  ingress:
    - from: [{ podSelector: { matchLabels: {{ toJson $release }} } }]
    {{- with dig "operators" $namespace $own }}
    - from: {{ toJson . }}
      ports:
        - port: {{ get (dict "controller" 8080 "broker" 9645 "gateway" 9644 "iceberg" 9647) $role }}
        {{- if eq $role "gateway" }}
        - port: 8090
        {{- end }}
    {{- end }}
    {{- if eq $role "gateway" }}
    {{- with dig "clients" $namespace $own }}
    - from: {{ toJson . }}
      {{- include "chronik.policy.kafkaPorts" (list $ "inside") | nindent 6 }}
        {{- if include "chronik.registry.builtIn" $ }}
        - port: 8090
        {{- end }}
    {{- end }}
    {{- if $.Values.external.enabled }}
    # A load balancer may hide the client's address. Limit these with loadBalancerSourceRanges.
    - {{- include "chronik.policy.kafkaPorts" (list $ "outside") | nindent 6 }}
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}

{{/* Takes `list $ SIDE`. Ranges of ports need support by the network plugin, so each port is listed. */}}
{{- define "chronik.policy.kafkaPorts" -}}
{{- $side := include "chronik.addresses" . | fromYaml -}}
ports:
  - port: {{ eq (last .) "inside" | ternary 9092 9094 }}
  {{- range until (int $side.count) }}
  - port: {{ add $side.podBase . 1 }}
  {{- end }}
{{- end }}
