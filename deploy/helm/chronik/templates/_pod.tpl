{{/* The pod of a controller, broker or gateway. Every template here takes `list $ ROLE`. */}}

{{- define "chronik.podTemplate" -}}
{{ include "chronik.merged" (list (include "chronik.pod" .) (get (first .).Values (last .)).podTemplate) }}
{{- end }}

{{- define "chronik.pod" -}}
{{- $ := first . }}{{ $role := last . }}{{ $own := get $.Values $role -}}
metadata:
  labels:
    {{- include "chronik.selector" . | nindent 4 }}
    {{- if and (hasPrefix "az://" $.Values.bucket.url) (not $.Values.bucket.credentialsSecret) (ne $role "gateway") }}
    azure.workload.identity/use: "true"
    {{- end }}
  annotations:
    checksum/config: {{ include "chronik.config" . | sha256sum | quote }}
spec:
  {{- include "chronik.podBasics" . | nindent 2 }}
  {{- include "chronik.pod.spread" . | nindent 2 }}
  serviceAccountName: {{ $.Values.serviceAccount.name | default (include "chronik.name" $) | quote }}
  {{- $wait := max $own.stopCheckSeconds (include "chronik.pod.hold" .) }}
  terminationGracePeriodSeconds: {{ add 60 $wait $own.stopDelaySeconds }}
  {{- if $own.restore }}
  # Waits for a backup from `kubectl attach`. It refuses a volume that is not empty.
  initContainers:
    - name: restore
      {{- include "chronik.containerBasics" $ | nindent 6 }}
      args: [controller, restore, --config, /etc/chronik/config/chronik.toml, --from, "-"
        {{- if $own.reviveRights }}, --revive-rights{{ end }}]
      stdin: true
      stdinOnce: true
      resources: {{ toJson $own.resources }}
      {{- include "chronik.pod.env" . | nindent 6 }}
      {{- include "chronik.pod.mounts" . | nindent 6 }}
  {{- end }}
  containers:
    - name: {{ $role }}
      {{- include "chronik.containerBasics" $ | nindent 6 }}
      args: [{{ $role }}, --config, /etc/chronik/config/chronik.toml]
      resources: {{ toJson $own.resources }}
      {{- include "chronik.pod.env" . | nindent 6 }}
      {{- include "chronik.pod.ports" . | nindent 6 }}
      {{- include "chronik.pod.lifecycle" . | nindent 6 }}
      {{- include "chronik.pod.mounts" . | nindent 6 }}
  {{- include "chronik.pod.volumes" . | nindent 2 }}
{{- end }}

{{/* Seconds for which a refusal holds a stop. */}}
{{- define "chronik.pod.hold" -}}
{{- $own := get (first .).Values (last .) }}
{{- empty $own.stopCheckSeconds | ternary 0 (dig "stopHoldSeconds" 604800 $own) | int }}
{{- end }}

{{- define "chronik.pod.spread" -}}
{{- $own := get (first .).Values (last .) }}
{{- $peers := dict "matchLabels" (include "chronik.selector" . | fromYaml) }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $peers | toJson }}
{{- if ne $own.antiAffinity "none" }}
affinity:
  podAntiAffinity:
    {{- if eq $own.antiAffinity "hard" }}
    requiredDuringSchedulingIgnoredDuringExecution: [{{ $term }}]
    {{- else }}
    preferredDuringSchedulingIgnoredDuringExecution: [{ weight: 100, podAffinityTerm: {{ $term }} }]
    {{- end }}
{{- end }}
{{- if ne $own.zoneSpread "none" }}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: {{ eq $own.zoneSpread "hard" | ternary "DoNotSchedule" "ScheduleAnyway" }}
    labelSelector: {{ toJson $peers }}
    {{- if eq (last .) "gateway" }}
    # The pods that an update is about to remove do not count.
    matchLabelKeys: [pod-template-hash]
    {{- end }}
{{- end }}
{{- end }}

{{- define "chronik.pod.env" -}}
{{- $ := first . }}{{ $role := last . }}{{ $own := get $.Values $role }}
{{- $prefix := print "CHRONIK_" (upper $role) -}}
env:
  {{- if eq $role "gateway" }}
  - name: CHRONIK_GATEWAY_GATEWAY_ID
    valueFrom: { fieldRef: { fieldPath: metadata.name } }
  {{- else }}
  - name: POD_NAME
    valueFrom: { fieldRef: { fieldPath: metadata.name } }
  - name: {{ $prefix }}_{{ upper $role }}_ID
    valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
  - name: {{ $prefix }}_RPC_ADVERTISED
    value: $(POD_NAME).{{ include "chronik.host" . }}:{{ eq $role "broker" | ternary 7101 7001 }}
  # Peers need not wait until DNS caches have dropped the pod's last address.
  - name: {{ $prefix }}_RPC_ADVERTISED_IP
    valueFrom: { fieldRef: { fieldPath: status.podIP } }
  # For the stop check.
  - { name: CHRONIK_STOP_HOLD, value: {{ include "chronik.pod.hold" . }}s }
  - { name: CHRONIK_STOP_HOLD_WHILE, value: {{ include "chronik.host" (list $ (print $role "-ready")) }} }
  {{- include "chronik.commandEnv" (list $ (eq $role "broker" | ternary "stop-check" "admin")) | nindent 2 }}
  {{- end }}
  {{- if eq $role "controller" }}
  - name: CHRONIK_CONTROLLER_REST_ADVERTISED
    value: $(POD_NAME).{{ include "chronik.host" . }}:8080
  {{- else if and $.Values.rack.podLabel (not (or $.Values.rack.name $own.config.rack)) }}
  - name: {{ $prefix }}_RACK
    valueFrom: { fieldRef: { fieldPath: "metadata.labels['{{ $.Values.rack.podLabel }}']" } }
  {{- end }}
  {{- range $own.env }}
  - {{ toJson . }}
  {{- end }}
{{- if and $.Values.bucket.credentialsSecret (ne $role "gateway") }}
envFrom:
  - secretRef: { name: {{ quote $.Values.bucket.credentialsSecret }} }
{{- end }}
{{- end }}

{{- define "chronik.pod.ports" -}}
ports:
  {{- if eq (last .) "controller" }}
  - { name: rpc, containerPort: 7001 }
  - { name: http, containerPort: 8080 }
  {{- else if eq (last .) "broker" }}
  - { name: rpc, containerPort: 7101 }
  - { name: http, containerPort: 9645 }
  {{- else }}
  - { name: kafka, containerPort: 9092 }
  - { name: console, containerPort: 8090 }
  - { name: http, containerPort: 9644 }
  {{- include "chronik.addresses.podPorts" (list (first .) "inside") | indent 2 }}
  {{- if (first .).Values.external.enabled }}
  - { name: external, containerPort: 9094 }
  {{- include "chronik.addresses.podPorts" (list (first .) "outside") | indent 2 }}
  {{- end }}
  {{- end }}
{{- end }}

{{/* Probes judge only their own pod. With the cluster's health, one failure would take all pods out of service. */}}
{{- define "chronik.pod.lifecycle" -}}
{{- $ := first . }}{{ $role := last . }}{{ $own := get $.Values $role }}
{{- range $kind, $timing := $.Values.probes }}
{{- $path := eq $kind "readiness" | ternary "/readyz" "/healthz" }}
{{- $request := dict "path" $path "port" "http" "scheme" (include "chronik.scheme" $ | upper) }}
{{- $probe := merge (dict "httpGet" $request) $timing }}
{{- if and $own.stopCheckSeconds (ne $kind "readiness") }}
{{- /* A process that hangs serves no one, so its restart is not held. */}}
{{- $_ := set $probe "terminationGracePeriodSeconds" (add 60 $own.stopCheckSeconds) }}
{{- end }}
{{ $kind }}Probe: {{ toJson $probe }}
{{- end }}
{{- with $own.stopDelaySeconds }}
lifecycle:
  preStop:
    sleep: { seconds: {{ int . }} }
{{- end }}
{{- with $own.stopCheckSeconds }}
lifecycle:
  preStop:
    # The command takes the member's id from the environment.
    exec: { command: [/usr/local/bin/chronik, {{ $role }}, may-stop, --wait, {{ int . }}s] }
{{- end }}
{{- end }}

{{/* No mount has a subPath, which would keep renewed certificates from the pod. */}}
{{- define "chronik.pod.mounts" -}}
{{- $ := first . }}{{ $role := last . -}}
volumeMounts:
  - { name: data, mountPath: /data }
  {{- if ((get $.Values $role).walStorage).size }}
  - { name: wal, mountPath: /wal }
  {{- end }}
  - { name: config, mountPath: /etc/chronik/config, readOnly: true }
  {{- if $.Values.security.enabled }}
  {{- include "chronik.secretMounts" $ | nindent 2 }}
  {{- end }}
  {{- if $.Values.security.crlConfigMap }}
  - { name: crl, mountPath: /etc/chronik/crl, readOnly: true }
  {{- end }}
  {{- if and (eq $role "gateway") $.Values.external.tlsSecret }}
  - { name: external-tls, mountPath: /etc/chronik/external-tls, readOnly: true }
  {{- end }}
  {{- with include "chronik.oauth.mount" . }}{{ trim . | nindent 2 }}{{ end }}
  {{- with include "chronik.sso.mount" . }}{{ trim . | nindent 2 }}{{ end }}
  {{- range (get $.Values $role).volumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{- define "chronik.pod.volumes" -}}
{{- $ := first . }}{{ $role := last . -}}
volumes:
  - name: config
    configMap: { name: {{ include "chronik.name" $ }}-{{ $role }} }
  {{- if $.Values.security.enabled }}
  - name: tls
    secret: { secretName: {{ include "chronik.tlsSecret" . | quote }} }
  - name: passwords
    secret:
      secretName: {{ include "chronik.passwordsSecret" $ | quote }}
      items:
        - { key: metrics, path: metrics }
        {{- with get (dict "controller" "admin" "broker" "stop-check") $role }}
        - { key: {{ . }}, path: {{ . }} }
        {{- end }}
  {{- end }}
  {{- with $.Values.security.crlConfigMap }}
  - name: crl
    configMap: { name: {{ quote . }} }
  {{- end }}
  {{- if eq $role "gateway" }}
  - { name: data, emptyDir: {} }
  {{- with $.Values.external.tlsSecret }}
  - name: external-tls
    secret: { secretName: {{ quote . }} }
  {{- end }}
  {{- end }}
  {{- with include "chronik.oauth.volume" . }}{{ trim . | nindent 2 }}{{ end }}
  {{- with include "chronik.sso.volume" . }}{{ trim . | nindent 2 }}{{ end }}
  {{- range (get $.Values $role).volumes }}
  - {{ toJson . }}
  {{- end }}
{{- end }}
