# shellcheck shell=sh
# Restores member 1 of a new group. The other founders wait for it, and then copy its data.
# The arguments are those of `nodesync restore`.
group=${POD_NAME%-*}
[ "$POD_NAME" = "$group-1" ] && [ ! -e "$NODESYNC_DIR" ] || exit 0

# find_cluster ID: sets `cluster` to the id of that member's cluster.
find_cluster() {
    cluster=$(info "$(address "$group" "$1")" cluster_id)
    [ -n "$cluster" ]
}

# A member that loses its volume later needs the present data of its peers.
for peer in 2 3; do
    retry 150 find_cluster "$peer"
    if [ "$cluster" != none ]; then
        echo "$group-$peer belongs to cluster $cluster already, so nothing is restored."
        exit 0
    fi
done

# A restore that is killed must not leave a directory from which the node would start.
partial=$NODESYNC_DIR.restoring
rm -rf "$partial"
nodesync restore "$@" --dir "$partial" --id 1 --advertise "$(address "$group" 1)" 5000 \
    "2=$group-2.$group:5000" "3=$group-3.$group:5000"
mv "$partial" "$NODESYNC_DIR"
# The rename must be durable before the node acknowledges a write.
sync -f "$NODESYNC_DIR"
