# A cluster of three nodes in Kubernetes 1.31 or later. First the password, then this file:
#
#   kubectl create secret generic nodesync --from-literal=password="$(openssl rand -hex 32)"
#   kubectl apply --filename packaging/kubernetes.yaml
#
# Clients use nodesync-clients:5000. A pod's number is the id of its node.
# kubernetes-group.sh makes further groups from this file.
# packaging/helm/manifests.sh generates this file from the Helm chart.

---
# Maintenance leaves a majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: nodesync
  labels: { app: nodesync }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: nodesync }
---
# The names of the pods. They are valid before a pod is ready: founders have to meet first.
apiVersion: v1
kind: Service
metadata:
  name: nodesync
  labels: { app: nodesync }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: nodesync }
  ports: [{ name: nodesync, port: 5000 }]
---
# One address for clients: any node that serves.
apiVersion: v1
kind: Service
metadata:
  name: nodesync-clients
  labels: { app: nodesync }
spec:
  selector: { app: nodesync }
  ports: [{ name: nodesync, port: 5000 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: nodesync
  labels: { app: nodesync }
spec:
  serviceName: nodesync
  replicas: 3
  # The id 0 stands for "no node".
  ordinals: { start: 1 }
  # All founders start together. Updates still go pod by pod.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: { app: nodesync }
  template:
    metadata:
      labels: { app: nodesync }
    spec:
      automountServiceAccountToken: false
      # They would be variables such as NODESYNC_PORT, and look like settings of the node.
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      # Two nodes on one machine, or in one zone, would fail together.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          # Without this, the only place with free capacity would get all members.
          minDomains: 3
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: { app: nodesync }
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: nodesync }
      # The founders remain when a group shrinks, so they avoid each other's zones.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: { app: nodesync }
                  matchExpressions:
                    - { key: apps.kubernetes.io/pod-index, operator: In, values: ["1", "2", "3"] }
      containers:
        - name: nodesync
          image: nodesync:0.4.0
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - { name: NODESYNC_REQUIREPASS_FILE, value: /etc/nodesync/password }
            # From 1.35 on, Kubernetes copies this label from the pod's machine.
            - name: NODESYNC_AVAILABILITY_ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            # The tools need temporary files, and the root file system is read-only.
            - { name: TMPDIR, value: /data }
          # The node takes its bounds from the limit: see "Memory" in docs/guides/sizing.md.
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 1Gi
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: password, mountPath: /etc/nodesync, readOnly: true }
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
          ports: [{ name: nodesync, containerPort: 5000 }]
          # The node serves until its address is gone from the Services: that takes a moment, and
          # begins at the same time as this pause. SIGTERM comes after it.
          lifecycle:
            preStop: { sleep: { seconds: 5 } }
          # A node reads its data before it answers.
          startupProbe:
            httpGet: { path: /livez, port: nodesync }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /livez, port: nodesync }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: nodesync }
            periodSeconds: 2
      volumes:
        - name: password
          secret: { secretName: "nodesync", defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
