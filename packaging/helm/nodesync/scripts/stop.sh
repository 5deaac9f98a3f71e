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
