{{/*
`helm upgrade --reuse-values` keeps the former chart's defaults. So the values that 0.3.0 lacked may be absent, here and
in the schema.
*/}}

{{/* Not empty if the chart renders its objects. A parent chart need not have a `condition` for it. */}}
{{- define "nodesync.isEnabled" -}}
{{ if ne (toString .Values.enabled) "false" }}yes{{ end }}
{{- end }}

{{/* The name of the first group, with which all other names begin. */}}
{{- define "nodesync.fullname" -}}
{{ with .Values.fullnameOverride }}{{ tpl . $ }}{{ else }}{{ .Release.Name }}{{ end }}
{{- end }}

{{/* The name of the group at an index from 0. A number as its suffix would clash with the pods' names. */}}
{{- define "nodesync.group" -}}
{{- $letters := splitList "" "abcdefghijklmnopqrstuvwxyz" -}}
{{- include "nodesync.fullname" .root -}}
{{- if .index -}}
-{{ if ge .index 26 }}{{ index $letters (sub (div .index 26) 1) }}{{ end }}{{ index $letters (mod .index 26) }}
{{- end -}}
{{- end }}

{{/* The names of all groups, separated by blanks. */}}
{{- define "nodesync.groups" -}}
{{- range $index := until (int .Values.groups) -}}
{{ if $index }} {{ end }}{{ include "nodesync.group" (dict "root" $ "index" $index) }}
{{- end -}}
{{- end }}

{{- define "nodesync.authSecret" -}}
{{ .Values.auth.secret | default (include "nodesync.fullname" .) }}
{{- end }}

{{- define "nodesync.tlsSecret" -}}
{{ .Values.tls.secret | default (print (include "nodesync.fullname" .) "-tls") | quote }}
{{- end }}

{{/* A string for `args` or `env`, in which Kubernetes must not expand $(NAME). */}}
{{- define "nodesync.literal" -}}
{{ . | replace "$" "$$" | toJson }}
{{- end }}

{{/* A map as items of `args`. */}}
{{- define "nodesync.flags" -}}
{{- range $name, $value := . }}
  {{- /* YAML reads `yes` as a boolean, and Helm would print a million as 1e+06. */}}
  {{- if kindIs "bool" $value }}{{ $value = ternary "yes" "no" $value }}{{ end }}
  {{- if kindIs "float64" $value }}{{ $value = int64 $value }}{{ end }}
- {{ include "nodesync.literal" (printf "--%s=%v" $name $value) }}
{{- end }}
{{- end }}

{{/* The fields that the pods of members and of Jobs share. */}}
{{- define "nodesync.pod" -}}
automountServiceAccountToken: false
# They would be variables such as NODESYNC_PORT, and look like settings of the node.
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "nodesync.container" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* The variables with which nodes and tools reach a node. */}}
{{- define "nodesync.connectionEnv" -}}
- name: POD_NAMESPACE
  valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
- { name: NODESYNC_REQUIREPASS_FILE, value: /etc/nodesync/password }
{{- if ne .Values.tls.mode "disabled" }}
- { name: NODESYNC_TLS_CERT_FILE, value: /etc/nodesync-tls/tls.crt }
- { name: NODESYNC_TLS_KEY_FILE, value: /etc/nodesync-tls/tls.key }
- { name: NODESYNC_TLS_CA_CERT_FILE, value: /etc/nodesync-tls/ca.crt }
{{- end }}
{{- end }}

{{/* The mounts that all containers share. */}}
{{- define "nodesync.mounts" -}}
- { name: password, mountPath: /etc/nodesync, readOnly: true }
{{- if ne .Values.tls.mode "disabled" }}
- { name: tls, mountPath: /etc/nodesync-tls, readOnly: true }
{{- end }}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/*
Their volumes. A pod that `isEarly` runs before Helm or Argo CD creates any other object, so it must not wait for one:
a Certificate's Secret, or the Secrets, ConfigMaps and claims of a parent chart. It reads no file unless a cluster runs.
*/}}
{{- define "nodesync.volumes" -}}
{{- $values := .root.Values -}}
- name: password
  secret: { secretName: {{ include "nodesync.authSecret" .root | quote }}, defaultMode: 0440
    {{- if .isEarly }}, optional: true{{ end }} }
{{- if ne $values.tls.mode "disabled" }}
- name: tls
  secret: { secretName: {{ include "nodesync.tlsSecret" .root }}, defaultMode: 0440, optional: {{ .isEarly }} }
{{- end }}
{{- range deepCopy ($values.extraVolumes | default list) }}
  {{- if $.isEarly }}
    {{- range $source := prepend (dig "projected" "sources" list .) . }}
      {{- range pick $source "secret" "configMap" }}{{ $_ := set . "optional" true }}{{ end }}
    {{- end }}
  {{- end }}
  {{- if and $.isEarly (or .persistentVolumeClaim .csi) }}
  {{- /* These cannot be optional, and a CSI driver may need an object such as a SecretProviderClass. */}}
- {{ dict "name" .name "emptyDir" dict | toJson }}
  {{- else }}
- {{ toJson . }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The fields that a node shares with the container that restores its directory. Only that one `decrypts`. */}}
{{- define "nodesync.member" -}}
{{- $values := .root.Values -}}
{{- $name := include "nodesync.fullname" .root -}}
{{ include "nodesync.container" .root }}
env:
  - name: POD_NAME
    valueFrom: { fieldRef: { fieldPath: metadata.name } }
  {{- include "nodesync.connectionEnv" .root | nindent 2 }}
  {{- if ne .group $name }}
  - { name: NODESYNC_EXTEND, value: "{{ $name }}-clients:5000" }
  {{- end }}
  # From 1.35 on, Kubernetes copies this label from the pod's machine.
  - name: NODESYNC_AVAILABILITY_ZONE
    valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
  # The tools need temporary files, and the root file system is read-only.
  - { name: TMPDIR, value: /data }
  {{- with $values.auth.peerSecretKey }}
  - { name: NODESYNC_PEER_SECRET_FILE, value: /etc/nodesync/{{ . }} }
  {{- end }}
  {{- if ne $values.tls.mode "disabled" }}
  # The probes have no certificate.
  - { name: NODESYNC_TLS_AUTH_CLIENTS, value: optional }
  # For `kubectl exec`: the certificate does not name the loopback address.
  - { name: NODESYNC_NODE, value: "$(POD_NAME).{{ .group }}.$(POD_NAMESPACE).svc:5000" }
  {{- end }}
  {{- if eq $values.tls.mode "prefer" }}
  - { name: NODESYNC_TLS_PEERS, value: optional }
  {{- else if eq $values.tls.mode "only" }}
  - { name: NODESYNC_TLS_ONLY, value: "yes" }
  {{- end }}
  {{- with $values.archive.location }}
  - { name: NODESYNC_ARCHIVE, value: {{ include "nodesync.literal" . }} }
  {{- end }}
  {{- range $values.extraEnv }}
  - {{ toJson . }}
  {{- end }}
{{- with $values.s3.secret }}
envFrom: [{ secretRef: { name: {{ quote . }} } }]
{{- end }}
# The node takes its bounds from the limit: see "Memory" in docs/guides/sizing.md.
resources: {{- toYaml $values.resources | nindent 2 }}
volumeMounts:
  - { name: data, mountPath: /data }
  {{- include "nodesync.mounts" .root | nindent 2 }}
  {{- if $values.storage.sharedClaim }}
  - { name: shared, mountPath: /shared }
  {{- end }}
  {{- if .decrypts }}
  - { name: restore-key, mountPath: /etc/nodesync-restore, readOnly: true }
  {{- end }}
{{- end }}

{{/* A constraint that spreads a group over the values of a label of the machines. */}}
{{- define "nodesync.spread" -}}
- maxSkew: 1
  topologyKey: {{ .key }}
  {{- if eq .demand "required" }}
  # Without this, the only place with free capacity would get all members.
  minDomains: 3
  whenUnsatisfiable: DoNotSchedule
  {{- else }}
  whenUnsatisfiable: ScheduleAnyway
  {{- end }}
  labelSelector:
    matchLabels: { app: {{ .group }} }
{{- end }}

{{/* A Job that runs a file of scripts/ as a hook. It stays until its next run, for the sake of its log. */}}
{{- define "nodesync.job" -}}
{{- $root := .root -}}
{{- $name := include "nodesync.fullname" $root -}}
{{- $labels := $root.Values.jobLabels | default dict -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ .name }}
  labels: {{ merge dict $labels (dict "app.kubernetes.io/instance" $root.Release.Name) | toJson }}
  annotations:
    helm.sh/hook: {{ .when }}-install,{{ .when }}-upgrade,{{ .when }}-rollback
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  backoffLimit: 0
  template:
    {{- with $labels }}
    metadata:
      labels: {{ toJson . }}
    {{- end }}
    spec:
      restartPolicy: Never
      {{- include "nodesync.pod" $root | nindent 6 }}
      {{- /* A rule that keeps members apart could leave no machine for the Job. */}}
      {{- with ($root.Values.affinity).nodeAffinity }}
      affinity:
        nodeAffinity: {{ toJson . }}
      {{- end }}
      containers:
        - name: {{ .name }}
          {{- include "nodesync.container" $root | nindent 10 }}
          command: [sh, -c]
          args:
            - |
              {{- $root.Files.Get "scripts/common.sh" | nindent 14 }}
              {{- $root.Files.Get (printf "scripts/%s.sh" .name) | trim | nindent 14 }}
            - {{ .name }}
            {{- include "nodesync.flags" .flags | trim | nindent 12 }}
          env:
            {{- include "nodesync.connectionEnv" $root | nindent 12 }}
            - { name: NODESYNC_NODE, value: "{{ $name }}-clients:5000" }
            - { name: GROUP_NAMES, value: {{ include "nodesync.groups" $root }} }
            - { name: MEMBERS, value: {{ quote $root.Values.members }} }
            - { name: CHECK_ZONES, value: {{ quote $root.Values.spread.checkShrink }} }
            - { name: TLS_MODE, value: {{ $root.Values.tls.mode }} }
            - { name: RATE, value: {{ quote $root.Values.slots.rate }} }
          envFrom:
            - { prefix: DEPLOYED_, configMapRef: { name: {{ $name }}-deployed, optional: true } }
          resources:
            requests: { cpu: 50m, memory: 64Mi }
            limits: {{ toJson $root.Values.resources.limits }}
          volumeMounts: {{- include "nodesync.mounts" $root | nindent 12 }}
      volumes: {{- include "nodesync.volumes" (dict "root" $root "isEarly" (eq .when "pre")) | nindent 8 }}
{{- end }}
