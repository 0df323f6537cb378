{{- range $role := list "controller" "broker" }}
{{- $own := get $.Values $role }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "chronik.metadata" (list $ $role $role) | nindent 2 }}
spec:
  replicas: {{ $own.replicas }}
  serviceName: {{ include "chronik.name" $ }}-{{ $role }}
  # A pod's number is its id.
  ordinals: { start: 1 }
  # No pod gets ready alone. An update waits only for pods with higher numbers, and the stop check for all others.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "chronik.selector" (list $ $role) | nindent 6 }}
  template:
    {{- include "chronik.podTemplate" (list $ $role) | nindent 4 }}
  # These cannot change, so they have no label with a version.
  volumeClaimTemplates:
    {{- range $name, $claim := dict "data" $own.storage "wal" $own.walStorage }}
    {{- if ($claim).size }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: {{ $name }}
        {{- with $claim.labels }}
        labels: {{ toJson . }}
        {{- end }}
        {{- with $claim.annotations }}
        annotations: {{ toJson . }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- if kindIs "string" $claim.className }}
        storageClassName: {{ quote $claim.className }}
        {{- end }}
        resources:
          requests: { storage: {{ $claim.size }} }
    {{- end }}
    {{- end }}
{{- end }}
