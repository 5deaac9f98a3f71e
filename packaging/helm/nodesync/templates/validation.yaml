{{- /* Refuses the mistakes that the schema cannot see or cannot explain. It renders no object. */}}
{{- if include "nodesync.isEnabled" . }}
{{- $name := include "nodesync.fullname" . }}
{{- $tls := .Values.tls }}
{{- $restore := .Values.restore }}
{{- $restores := or $restore.backup $restore.archive }}

{{- if not (and (regexMatch "^[a-z][a-z0-9-]{0,41}$" $name) (kindIs "string" (fromYaml (print "a: " $name)).a)) }}
  {{- $rule := "have up to 42 letters, digits and hyphens, begin with a letter, and be no YAML keyword" }}
  {{- fail (printf "fullnameOverride, or else the release's name, must %s: %q" $rule $name) }}
{{- end }}
{{- /* All charts of a release share .Release, so each alias of this chart sees the groups of the earlier ones. */}}
{{- $groups := splitList " " (include "nodesync.groups" .) }}
{{- $taken := .Release.NodeSyncGroups | default list }}
{{- range $groups }}
  {{- if has . $taken }}
    {{- fail (printf "two clusters of this release have a group named %s: give each its own fullnameOverride" .) }}
  {{- end }}
{{- end }}
{{- $_ := set .Release "NodeSyncGroups" (concat $taken $groups) }}
{{- if gt (mul 2 .Values.disruptionBudget.maxUnavailable) (int .Values.members) }}
  {{- fail "disruptionBudget.maxUnavailable must leave a majority of the members" }}
{{- end }}
{{- if hasKey .Values.podLabels "app" }}
  {{- fail "podLabels.app would replace the label that selects a group's pods" }}
{{- end }}
{{- if has (.Values.jobLabels).app $groups }}
  {{- fail "jobLabels.app would make a group's Services lead to the pods of Jobs" }}
{{- end }}
{{- if and (eq $tls.mode "disabled") (or $tls.secret $tls.issuerRef) }}
  {{- fail "tls.secret and tls.issuerRef need a tls.mode, such as \"only\"" }}
{{- end }}
{{- if and (or $tls.extraNames $tls.issuerRef) (not $tls.issuerRef.name) }}
  {{- fail "a certificate from cert-manager needs tls.issuerRef.name" }}
{{- end }}

{{- $flags := keys .Values.settings }}
{{- range .Values.extraEnv }}
  {{- if hasPrefix "NODESYNC_" .name }}
    {{- $flags = append $flags (trimPrefix "NODESYNC_" .name | lower | replace "_" "-") }}
  {{- end }}
{{- end }}
{{- range list "advertise" "archive" "availability-zone" "bind" "config" "daemonize" "dir" "extend" "http" "id" "join"
    "peer-secret-file" "peers" "port" "preload" "requirepass" "requirepass-file" "standby" "tls-auth-clients"
    "tls-ca-cert-file" "tls-cert-file" "tls-key-file" "tls-only" "tls-peers" }}
  {{- if has . $flags }}
    {{- fail (printf "the chart controls --%s: remove it from settings and extraEnv" .) }}
  {{- end }}
{{- end }}
{{- if hasKey .Values.settings "masterauth" }}
  {{- fail "settings.masterauth would show a password: use masterauth-file" }}
{{- end }}

{{- range list .Values.archive.location $restore.backup $restore.archive }}
  {{- if and (hasPrefix "/" .) (not $.Values.storage.sharedClaim) }}
    {{- fail (printf "%s needs storage.sharedClaim" .) }}
  {{- end }}
{{- end }}
{{- if and $restore.backup $restore.archive }}
  {{- fail "set either restore.backup or restore.archive" }}
{{- end }}
{{- if and $restore.at $restore.before }}
  {{- fail "set either restore.at or restore.before" }}
{{- end }}
{{- if and (or $restore.at $restore.before $restore.fromCluster) (not $restore.archive) }}
  {{- fail "restore.at, restore.before and restore.fromCluster need restore.archive" }}
{{- end }}
{{- if and $restore.secret (not $restores) }}
  {{- fail "restore.secret needs restore.backup or restore.archive" }}
{{- end }}
{{- $sharesArchive := eq (trimSuffix "/" $restore.archive) (trimSuffix "/" .Values.archive.location) }}
{{- if and $restore.archive $sharesArchive (gt (int .Values.groups) 1) (not $restore.fromCluster) }}
  {{- fail "set restore.fromCluster: the first restored group adds a new cluster to the archive that the others read" }}
{{- end }}

{{- /* The rest compares the values with the running cluster. `helm template` finds none. */}}
{{- $deployed := (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-deployed")).data | default dict }}
{{- $groupsMax := max .Values.groups (len (splitList " " ($deployed.GROUP_NAMES | default ""))) }}
{{- $membersMax := max .Values.members ($deployed.MEMBERS | default 0) }}
{{- $steps := dict "disabled" 0 "accept" 1 "prefer" 2 "only" 3 }}
{{- range $index := until (int (add1 $groupsMax)) }}
  {{- $group := include "nodesync.group" (dict "root" $ "index" $index) }}
  {{- with lookup "apps/v1" "StatefulSet" $.Release.Namespace $group }}
    {{- /* The Job "prepare" removes only the groups and members that the chart has recorded. */}}
    {{- if or (eq $index $groupsMax) (gt (int .spec.replicas) $membersMax) }}
      {{- fail (printf "%s runs %v pods, more than the chart has made: first raise groups or members" $group .spec.replicas) }}
    {{- end }}
    {{- $distance := sub (get $steps $tls.mode) (get $steps ($deployed.TLS_MODE | default $tls.mode)) }}
    {{- $isRolling := ne (toString .status.currentRevision) (toString .status.updateRevision) }}
    {{- if and (gt $distance 0) $isRolling }}
      {{- fail "let the rollout finish before the next step of tls.mode" }}
    {{- end }}
    {{- /* Pods from before 0.4.0 lack scripts/stop.sh, so they stop even if the majority needs them. */}}
    {{- $ready := int .status.readyReplicas }}
    {{- $isDegraded := and (lt $ready (int .spec.replicas)) (gt (mul 2 $ready) (int .spec.replicas)) }}
    {{- if and $isDegraded (lt $index (int $.Values.groups)) (eq .spec.updateStrategy.type "RollingUpdate") }}
      {{- $partition := int (dig "rollingUpdate" "partition" 0 .spec.updateStrategy) }}
      {{- /* A rollout waits for the pods with higher numbers, so only the lower ones count. */}}
      {{- $down := list }}
      {{- range $id := untilStep 1 (int (add1 (min .spec.replicas $.Values.members))) 1 }}
        {{- $podName := printf "%s-%d" $group $id }}
        {{- $pod := lookup "v1" "Pod" $.Release.Namespace $podName }}
        {{- $isReady := false }}
        {{- range dig "status" "conditions" list $pod }}
          {{- if eq .type "Ready" }}{{ $isReady = eq .status "True" }}{{ end }}
        {{- end }}
        {{- if not $isReady }}
          {{- $down = append $down $podName }}
        {{- else if and (gt $id $partition) (ge (len $down) (div $.Values.members 2)) }}
          {{- range $pod.spec.containers }}
            {{- if and (eq .name "nodesync") (not (dig "lifecycle" "preStop" "exec" nil .)) }}
              {{- $advice := "see \"Upgrading while a pod is down\" in the manual" }}
              {{- fail (printf "with %s down, a restart of %s would lose the majority: %s" (join ", " $down) $podName $advice) }}
            {{- end }}
          {{- end }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- if and $restores (ne (toJson (omit $restore "secret")) ($deployed.RESTORE | default "")) }}
    {{- range $id := untilStep 1 (int (add1 $membersMax)) 1 }}
      {{- with lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $group $id) }}
        {{- fail (printf "a restore needs new volumes, but %s exists: install under another name" .metadata.name) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and $restores $deployed (ne $deployed.GROUP_NAMES (include "nodesync.groups" .)) }}
  {{- fail "remove the values of restore before you change groups" }}
{{- end }}
{{- end }}
