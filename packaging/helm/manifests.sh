#!/usr/bin/env bash
# Prints packaging/kubernetes.yaml: the chart's groups, without the objects that need Helm.
# Arguments go to `helm template`.
set -euo pipefail

cat <<'EOF'
# A cluster of three nodes in Kubernetes 1.31 or later. First the password, then this file:
#
#   kubectl create secret generic nodesync --from-literal=password="$(openssl rand -hex 32)"
#   kubectl apply --filename packaging/kubernetes.yaml
#
# Clients use nodesync-clients:5000. A pod's number is the id of its node.
# kubernetes-group.sh makes further groups from this file.
# packaging/helm/manifests.sh generates this file from the Helm chart.

EOF
helm template nodesync "$(dirname "${BASH_SOURCE[0]}")/nodesync" --kube-version 1.31.0 \
    --show-only templates/groups.yaml "$@" | sed -e '/^# Source: /d' -e '/^$/d'
