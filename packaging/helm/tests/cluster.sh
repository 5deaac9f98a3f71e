#!/usr/bin/env bash
# Installs the chart into a real Kubernetes control plane, and runs its pods as local processes.
#
# Usage: NODESYNC=PROGRAM packaging/helm/tests/cluster.sh [SCENARIO...]
set -euo pipefail
NODESYNC=$(realpath "$(command -v "${NODESYNC:-nodesync}")")
export NODESYNC
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."

check="the Helm chart in a cluster"
for program in helm kubectl kube-apiserver kube-controller-manager kube-scheduler etcd minio busybox ip openssl; do
    command -v "$program" >/dev/null || exec .ci/skip "$check" "$program"
done
git cat-file -e 57783fee 2>/dev/null || exec .ci/skip "$check" "the history of this repository"
# No packet leaves these namespaces, and no process or mount outlives them.
isolated=(unshare --net --pid --fork --kill-child --mount-proc)
"${isolated[@]}" true 2>/dev/null || exec .ci/skip "$check" "root"

scratch=$(mktemp -d)
trap 'rm -r "$scratch"' EXIT
"${isolated[@]}" python3 -B packaging/helm/tests/scenarios.py "$scratch" "$@"
