{{- if include "nodesync.isEnabled" . }}
{{- $name := include "nodesync.fullname" . }}
# Helm updates this only after the Job "prepare". So that Job can tell whether the cluster shrinks, also in a
# rollback, without access to the API and while all nodes are down.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-deployed
data:
  GROUP_NAMES: {{ include "nodesync.groups" . }}
  MEMBERS: {{ quote .Values.members }}
  TLS_MODE: {{ .Values.tls.mode }}
  {{- /* The state to restore. Another Secret, or none, does not make it another one. */}}
  RESTORE: {{ toJson (omit .Values.restore "secret") | quote }}
---
{{- $flags := deepCopy .Values.settings }}
{{- with .Values.archive.location }}{{ $_ := set $flags "archive" . }}{{ end }}
{{ include "nodesync.job" (dict "root" . "name" "prepare" "when" "pre" "flags" $flags) }}
{{- /* A restore gives each group its slots. */}}
{{- if and (gt (int .Values.groups) 1) .Values.slots.balance (not (or .Values.restore.backup .Values.restore.archive)) }}
---
{{ include "nodesync.job" (dict "root" . "name" "balance" "when" "post" "flags" dict) }}
{{- end }}
{{- end }}
