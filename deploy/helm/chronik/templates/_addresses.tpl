{{/* The brokers' addresses (docs/addresses.md). Templates take `list $ SIDE`, where SIDE is inside or outside. */}}

{{/* All facts about a side, as YAML. The form `unset` stands for no entry in `broker-addresses`. */}}
{{- define "chronik.addresses" -}}
{{- $ := first . }}{{ $inside := eq (last .) "inside" }}
{{- $value := $inside | ternary "gateway" "external" }}
{{- $own := (get $.Values $value).addresses }}
{{- $form := $own.form | default "auto" }}
{{- if eq $form "auto" }}{{ $form = include "chronik.addresses.auto" . }}{{ end }}
{{- $port := $inside | ternary 9092 $.Values.external.port | int }}
{{- $base := $inside | ternary 10000 ($own.portBase | default $port) | int -}}
value: {{ $value }}.addresses
form: {{ $form }}
listener: {{ last . }}{{ $.Values.security.enabled | ternary "-tls" "" }}
host: {{ $inside | ternary (include "chronik.host" (list $ "gateway")) $.Values.external.host | quote }}
domain: {{ $own.domain | default (and (eq $form "names") (not $inside) | ternary $.Values.external.host "") | quote }}
port: {{ $port }}
portName: {{ $inside | ternary "kafka" "external" }}
base: {{ $base }}
# In the pod, a broker's port is as far from the listener's port as it is in the Service.
podBase: {{ add $base (sub ($inside | ternary 9092 9094) $port) }}
count: {{ max ($own.minPorts | default 0) (eq $form "ports" | ternary $.Values.broker.replicas 0) }}
# The number of ports with a name in the pod. It is fixed, so that scaling restarts no gateway.
named: 32
{{- end }}

{{/* An existing listener keeps its form, because firewalls and network policies may allow only its present ports. */}}
{{- define "chronik.addresses.auto" -}}
{{- $ := first . }}{{ $side := last . }}
{{- $config := $.Values.gateway.config | default dict }}
{{- $service := (eq $side "inside" | ternary $.Values.gateway $.Values.external).service }}
{{- if or $config.listeners (get $config "advertised-listeners") (($service).spec).ports }}
  {{- /* The user has replaced the chart's listeners or ports. */ -}}
  unset
{{- else if $.Release.IsUpgrade }}
  {{- $data := (lookup "v1" "ConfigMap" $.Release.Namespace (print (include "chronik.name" $) "-gateway")).data }}
  {{- $form := get ($data | default dict) (print $side "-form") | default (empty $data | ternary "unset" "ports") }}
  {{- /* This was the name in 0.5. */}}
  {{- $form | replace "pooled" "unset" }}
{{- else if or (eq $side "inside") (lookup "v1" "Service" $.Release.Namespace "") -}}
  ports
{{- else }}
  {{- /* Without a cluster, even a list is empty. This may be an upgrade, and the path from outside is unknown. */ -}}
  unset
{{- end }}
{{- end }}

{{/* The sides that are enabled. Takes `$`. */}}
{{- define "chronik.sides" -}}
inside{{ if .Values.external.enabled }} outside{{ end }}
{{- end }}

{{/* The gateways' setting `broker-addresses`, or null. Takes `$`. */}}
{{- define "chronik.addresses.setting" -}}
{{- $entries := list }}
{{- range include "chronik.sides" . | splitList " " }}
{{- with include "chronik.addresses" (list $ .) | fromYaml }}
{{- $values := dict
  "ports" (printf "%s:{%d+id}" .host (int .base))
  "names" (printf "broker-{id}.%s:%d" .domain (int .port))
  "one-node" "one-node" }}
{{- if hasKey $values .form }}{{ $entries = append $entries (print .listener "://" (get $values .form)) }}{{ end }}
{{- end }}
{{- end }}
{{- $entries | default nil | toJson }}
{{- end }}

{{- define "chronik.addresses.podPorts" -}}
{{- $side := include "chronik.addresses" . | fromYaml }}
{{- if eq $side.form "ports" }}
{{- range $id := untilStep 1 (int (add1 $side.named)) 1 }}
- { name: {{ $side.portName }}-{{ $id }}, containerPort: {{ add $side.podBase $id }} }
{{- end }}
{{- end }}
{{- end }}

{{/* A port's name leads only to the pods that have it, so no client reaches a gateway of an earlier form there. */}}
{{- define "chronik.addresses.servicePorts" -}}
{{- $side := include "chronik.addresses" . | fromYaml }}
{{- $onNodes := and (eq (last .) "outside") (eq (first .).Values.external.type "NodePort") }}
{{- range $id := untilStep 1 (int (add1 $side.count)) 1 }}
- name: broker-{{ $id }}
  port: {{ add $side.base $id }}
  targetPort: {{ le $id (int $side.named) | ternary (print $side.portName "-" $id) (add $side.podBase $id) }}
  {{- if $onNodes }}
  nodePort: {{ add $side.base $id }}
  {{- end }}
{{- end }}
{{- end }}
