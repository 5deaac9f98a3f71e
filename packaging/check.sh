#!/usr/bin/env bash
# Checks the files of this directory with every validator that is installed, and names the others.
# NODESYNC=path/to/nodesync names the program that checks the settings file.
set -euo pipefail
program=$(command -v "${NODESYNC:-nodesync}" || true)
[ -z "$program" ] || program=$(realpath "$program")
cd "$(dirname "${BASH_SOURCE[0]}")"

scratch=$(mktemp -d)
trap 'rm -r "$scratch"' EXIT
failed=0

# check TOOL WHAT COMMAND...: runs the command if TOOL is installed.
check() {
    local tool=$1 what=$2
    shift 2
    if ! command -v "$tool" >/dev/null; then
        ../.ci/skip "$what" "$tool" || failed=1
    elif "$@"; then
        echo "ok       $what"
    else
        echo "FAILED   $what"
        failed=1
    fi
}

exposure() {
    systemd-analyze security --offline=true --threshold=15 --no-pager "$1" >"$scratch/exposure" && return
    tail -1 "$scratch/exposure"
    return 1
}

# The program must accept the command of each container in a compose file.
command_lines() {
    local lines words
    lines=$(sed -n 's/^ *command: \[\(.*\)\]$/\1/p' "$1" | tr -d '",')
    [ -n "$lines" ] || return
    while read -ra words; do
        "$program" config check --dir "$scratch/data" "${words[@]}" >/dev/null || return
    done <<<"$lines"
}

# The program and its manual need not be installed here.
unit=$scratch/nodesync.service
sed -e 's|^ExecStart=[^ ]*|ExecStart=/bin/true|' -e '/^Documentation=/d' nodesync.service >"$unit"

check systemd-analyze "systemd unit" systemd-analyze verify "$unit"
check systemd-analyze "exposure of the unit: at most 1.5 of 10" exposure "$unit"
check "${program:-nodesync}" "settings file" "$program" config check --config nodesync.toml
check "${program:-nodesync}" "command lines of two groups" command_lines compose-groups.yaml
NODESYNC_PASSWORD=secret check docker-compose "compose file" \
    docker-compose --file compose.yaml config --quiet
NODESYNC_PASSWORD=secret check docker-compose "compose file of two groups" \
    docker-compose --file compose-groups.yaml config --quiet
check kubernetes-validate "Kubernetes objects" \
    kubernetes-validate --kubernetes-version 1.31 --strict kubernetes.yaml
bash "$PWD/kubernetes-group.sh" nodesync-b >"$scratch/group.yaml"
check kubernetes-validate "Kubernetes objects of a further group" \
    kubernetes-validate --kubernetes-version 1.31 --strict "$scratch/group.yaml"
check promtool "alert rules" promtool test rules alerts.test.yml
check hadolint "Dockerfile" hadolint Dockerfile
check shellcheck "scripts" shellcheck --severity=warning ./*.sh debian/p*

exit "$failed"
