# shellcheck shell=sh
# Runs after Helm has changed the objects, and gives slots to new groups.

# Sets `slots` to the number of slots of a group, once the first group sees that it serves.
count_slots() {
    founder=$(address "$1" 1)
    if [ "$(info "$founder" group_removed)" = yes ]; then
        fail "$1 has the volumes of a removed group. Delete its claims and pods, and upgrade again."
    fi
    info "$NODESYNC_NODE" 'group[0-9]*' | grep -q "^state=serving,.*@$1-[0-9]*\.$1[.:]" || return
    slots=$(info "$1-clients:5000" slots_owned)
    [ -n "$slots" ]
}

has_empty_group=false
for group in $GROUP_NAMES; do
    echo "Waiting for $group."
    retry 600 count_slots "$group"
    [ "$slots" -gt 0 ] || has_empty_group=true
done

if "$has_empty_group"; then
    retry 10 nodesync slots balance --yes ${RATE:+--rate "$RATE"}
else
    echo "Each group has slots, so none move. \`nodesync slots balance\` evens out their memory."
fi
