{{- if .Values.apply.file }}
{{- /* The key of a ConfigMap cannot have a slash, but the path of a schema can. */}}
{{- $data := dict "chronik.toml" .Values.apply.file }}
{{- $items := list (dict "key" "chronik.toml" "path" "chronik.toml") }}
{{- range $path, $text := .Values.apply.files }}
{{- if $text }}
{{- $key := print "file-" (len $items) }}
{{- $_ := set $data $key $text }}
{{- $items = append $items (dict "key" $key "path" $path) }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "chronik.metadata" (list . "apply" "job") | nindent 2 }}
data: {{ toJson $data }}
---
{{- /*
Without --yes, a plan that deletes fails and changes nothing. It runs after the hook that finishes a scaling, and its
attempts end within Helm's default timeout, so that Helm prints the cause.
*/}}
{{ include "chronik.job" (dict
  "root" . "name" "apply" "events" "post-install,post-upgrade" "weight" 1 "retries" 4
  "files" (dict "name" (print (include "chronik.name" .) "-apply") "items" $items)
  "args" (list "apply" "/etc/chronik/files/chronik.toml")) }}
{{- end }}
