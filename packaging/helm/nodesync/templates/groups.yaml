{{- /*
The objects of each group. Names, selectors and claims are those of the released manifests, and Kubernetes
cannot change them. packaging/kubernetes-group.sh edits the rendered text, so it relies on this layout.
*/}}
{{- if include "nodesync.isEnabled" . }}
{{- range $index, $group := splitList " " (include "nodesync.groups" .) }}
{{- $member := dict "root" $ "group" $group }}
{{- $scheme := ternary ", scheme: HTTPS" "" (eq $.Values.tls.mode "only") }}
---
# The names of the pods. They are valid before a pod is ready: founders have to meet first.
apiVersion: v1
kind: Service
metadata:
  name: {{ $group }}
  labels: { app: {{ $group }} }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: {{ $group }} }
  ports: [{ name: nodesync, port: 5000 }]
---
# One address for clients: any node that serves.
apiVersion: v1
kind: Service
metadata:
  name: {{ $group }}-clients
  labels: { app: {{ $group }} }
spec:
  selector: { app: {{ $group }} }
  ports: [{ name: nodesync, port: 5000 }]
---
# Maintenance leaves a majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $group }}
  labels: { app: {{ $group }} }
spec:
  maxUnavailable: {{ $.Values.disruptionBudget.maxUnavailable }}
  selector:
    matchLabels: { app: {{ $group }} }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $group }}
  labels: { app: {{ $group }} }
spec:
  serviceName: {{ $group }}
  replicas: {{ $.Values.members }}
  # The id 0 stands for "no node".
  ordinals: { start: 1 }
  # All founders start together. Updates still go pod by pod.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: { app: {{ $group }} }
  template:
    metadata:
      labels: { {{ range $key, $value := $.Values.podLabels }}{{ quote $key }}: {{ quote $value }}, {{ end -}}
        app: {{ $group }} }
      {{- with $.Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "nodesync.pod" $ | nindent 6 }}
      {{- with $.Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- with $.Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      # The longest wait of preStop: an operator has a day to repair a member that is down.
      terminationGracePeriodSeconds: 86400
      # Two nodes on one machine, or in one zone, would fail together.
      topologySpreadConstraints:
        {{- $machines := dict "key" "kubernetes.io/hostname" "demand" $.Values.spread.machines "group" $group }}
        {{- $zones := dict "key" "topology.kubernetes.io/zone" "demand" $.Values.spread.zones "group" $group }}
        {{- include "nodesync.spread" $machines | nindent 8 }}
        {{- include "nodesync.spread" $zones | nindent 8 }}
      # The founders remain when a group shrinks, so they avoid each other's zones.
      affinity:
        {{- $affinity := $.Values.affinity | default dict }}
        {{- range $kind, $rules := omit $affinity "podAntiAffinity" }}
        {{ $kind }}: {{ toJson $rules }}
        {{- end }}
        podAntiAffinity:
          {{- with ($affinity.podAntiAffinity).requiredDuringSchedulingIgnoredDuringExecution }}
          requiredDuringSchedulingIgnoredDuringExecution: {{ toJson . }}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range ($affinity.podAntiAffinity).preferredDuringSchedulingIgnoredDuringExecution }}
            - {{ toJson . }}
            {{- end }}
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: { app: {{ $group }} }
                  matchExpressions:
                    - { key: apps.kubernetes.io/pod-index, operator: In, values: ["1", "2", "3"] }
      {{- $restore := $.Values.restore }}
      {{- if or $restore.backup $restore.archive }}
      initContainers:
        - name: restore
          {{- include "nodesync.member" (merge (dict "decrypts" $restore.secret) $member) | nindent 10 }}
          command: [sh, -c]
          args:
            - |
              {{- $.Files.Get "scripts/common.sh" | nindent 14 }}
              {{- $.Files.Get "scripts/restore.sh" | trim | nindent 14 }}
            - restore
            {{- with $restore.backup }}
            - {{ include "nodesync.literal" . }}
            {{- end }}
            {{- $flags := merge (dict "groups" $.Values.groups "group" (add1 $index)) $.Values.settings }}
            {{- range $name, $value := omit $restore "backup" "secret" }}
              {{- if $value }}{{ $_ := set $flags (kebabcase $name) $value }}{{ end }}
            {{- end }}
            {{- if $restore.secret }}
              {{- $_ := set $flags "decrypt-with" "/etc/nodesync-restore/secret.key" }}
            {{- end }}
            {{- include "nodesync.flags" $flags | trim | nindent 12 }}
      {{- end }}
      containers:
        - name: nodesync
          {{- include "nodesync.member" $member | nindent 10 }}
          command: [sh, -c]
          args:
            - |
              # Nodes 1 to 3 found the cluster. Those that are added later join it.
              group=${POD_NAME%-*} id=${POD_NAME##*-}
              set -- "$@" --id "$id" --advertise "$POD_NAME.$group.$POD_NAMESPACE.svc" 5000
              if [ "$id" -gt 3 ]; then
                  exec nodesync "$@" --join "$group-clients:5000"
              fi
              for peer in 1 2 3; do
                  [ "$peer" = "$id" ] || set -- "$@" "$peer=$group-$peer.$group:5000"
              done
              exec nodesync "$@"
            {{- with $.Values.settings }}
            - nodesync
            {{- include "nodesync.flags" . | trim | nindent 12 }}
            {{- end }}
          ports: [{ name: nodesync, containerPort: 5000 }]
          lifecycle:
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - |
                    {{- /* manifests.sh drops empty lines. Its pods must equal those of the chart. */}}
                    {{- $.Files.Get "scripts/stop.sh" | replace "\n\n" "\n" | trim | nindent 20 }}
          # A node reads its data before it answers.
          startupProbe:
            httpGet: { path: /livez, port: nodesync{{ $scheme }} }
            periodSeconds: 2
            failureThreshold: {{ div $.Values.startupSeconds 2 }}
            terminationGracePeriodSeconds: 60
          livenessProbe:
            httpGet: { path: /livez, port: nodesync{{ $scheme }} }
            timeoutSeconds: 5
            failureThreshold: 6
            # A node that hangs must not get the pod's long grace period.
            terminationGracePeriodSeconds: 60
          readinessProbe:
            httpGet: { path: /readyz, port: nodesync{{ $scheme }} }
            periodSeconds: 2
      volumes:
        {{- include "nodesync.volumes" (dict "root" $ "isEarly" false) | nindent 8 }}
        {{- with $.Values.storage.sharedClaim }}
        - name: shared
          persistentVolumeClaim: { claimName: {{ quote . }} }
        {{- end }}
        {{- with $restore.secret }}
        # Optional, so that a pod still starts if the Secret is deleted after the restore.
        - name: restore-key
          secret: { secretName: {{ quote . }}, defaultMode: 0440, optional: true }
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ $.Values.storage.size }} }
{{- end }}
{{- end }}
