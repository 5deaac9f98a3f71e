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
      # The longest wait of preStop: an operator has a day to repair a member that is down.
      terminationGracePeriodSeconds: 86400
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
          image: nodesync:0.5.0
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
          lifecycle:
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - |
                    # shellcheck shell=sh
                    # Runs in a deleted pod before its node gets SIGTERM, and waits while the majority needs the node.
                    # A rollout deletes a pod even if one with a lower number is down, and ignores the disruption budget.
                    own_id=${POD_NAME##*-}
                    own_address=$POD_NAME.${POD_NAME%-*}.$POD_NAMESPACE.svc:5000
                    # In the mode "accept", a peer may have no TLS.
                    if [ -z "${NODESYNC_TLS_PEERS:-}${NODESYNC_TLS_ONLY:-}" ]; then
                        unset NODESYNC_TLS_CERT_FILE NODESYNC_TLS_KEY_FILE NODESYNC_TLS_CA_CERT_FILE
                    fi
                    # ask ADDRESS COMMAND...
                    ask() {
                        timeout 5 nodesync cli --node "$@"
                    }
                    # True if this pod and all `peers` were deleted within the last 20 s. Without that limit, a rollback
                    # that deletes pod 3 while pod 2 waits would look like the deletion of the whole group.
                    are_deleted_together() {
                        for peer in "$own_address" $peers; do
                            ask "${peer#*=}" CLIENT LIST | grep -qE ' name=pod-is-terminating age=1?[0-9] ' || return
                        done
                    }
                    # Prints "all" if the whole group stops, "spare" if it has a majority without this node, and "needed"
                    # if it has one only with this node. Prints nothing if it has none.
                    assess() {
                        report=$(ask "$own_address" INFO raft) && members=$(ask "$own_address" MEMBER LIST) || return
                        majority=$(($(echo "$members" | grep -cx voter) / 2 + 1))
                        peers=$(echo "$report" | sed -n 's/^raft_node\([0-9]*\):addr=\([^,]*\),alive=yes.*disk_full=no.*/\1=\2/p')
                        if [ -n "$peers" ] && are_deleted_together; then
                            echo all
                            return
                        fi
                        healthy=0 staying=0
                        for peer in $peers; do
                            clients=$(ask "${peer#*=}" CLIENT LIST) || continue
                            [ "$(ask "${peer#*=}" INFO raft | grep -cE '^raft_(voter|caught_up):yes')" -eq 2 ] || continue
                            healthy=$((healthy + 1))
                            case $clients in
                                # Of several deleted pods the highest stops first, so that no two rely on each other.
                                *" name=pod-is-terminating "*) staying=$((staying + (${peer%=*} < own_id))) ;;
                                *) staying=$((staying + 1)) ;;
                            esac
                        done
                        if [ "$staying" -ge "$majority" ] || echo "$report" | grep -q '^raft_voter:no'; then
                            echo spare
                        elif [ $((healthy + 1)) -ge "$majority" ]; then
                            echo needed
                        fi
                    }
                    # Pods have no access to the API, so this connection tells the peers that the pod is deleted.
                    nodesync cli --node "$own_address" --repeat 0 --interval 1 CLIENT SETNAME pod-is-terminating >/dev/null 2>&1 &
                    # The node serves until its address is gone from the clients' Service, which takes a moment.
                    sleep 5
                    # An election or one lost answer must not end the wait.
                    misses=0
                    while [ "$misses" -lt 5 ]; do
                        case $(assess 2>/dev/null) in
                            # The peers need time to see the same. One that stayed would pass its data on to new volumes.
                            all) exec sleep 3 ;;
                            spare) break ;;
                            needed) misses=0 ;;
                            *) misses=$((misses + 1)) ;;
                        esac
                        sleep 2
                    done
          # A node reads its data before it answers.
          startupProbe:
            httpGet: { path: /livez, port: nodesync }
            periodSeconds: 2
            failureThreshold: 300
            terminationGracePeriodSeconds: 60
          livenessProbe:
            httpGet: { path: /livez, port: nodesync }
            timeoutSeconds: 5
            failureThreshold: 6
            # A node that hangs must not get the pod's long grace period.
            terminationGracePeriodSeconds: 60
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
