#!/usr/bin/env bash
# Prints the objects of a further group for the cluster of kubernetes.yaml: the same objects under
# another name, with the same password. The group owns no slots until some are moved to it.
#
#   packaging/kubernetes-group.sh nodesync-b | kubectl apply --filename -
#   kubectl exec nodesync-1 -- nodesync slots move 0-8191 --to 2
#
# Clients may use nodesync-clients:5000 or nodesync-b-clients:5000: each node serves all keys.
# SERVICE leads to any node of the cluster.
set -euo pipefail

name=${1:-}
service=${2:-nodesync-clients}
label='^[a-z]([a-z0-9-]{0,40}[a-z0-9])?$'
if [[ $# -gt 2 || ! $name =~ $label || ! $service =~ $label || $name == nodesync ]]; then
    echo "usage: $0 NAME [SERVICE]    a new name, such as nodesync-b" >&2
    exit 2
fi

extend="{ name: NODESYNC_EXTEND, value: \"$service:5000\" }"
sed -E -e '1,/^$/d' \
    -e "s/^(  name|  serviceName): nodesync/\1: $name/" \
    -e "s/app: nodesync /app: $name /" \
    -e "s/^( *- )\{ name: NODESYNC_REQUIREPASS_FILE,.*/&\\
\1$extend/" \
    "$(dirname "${BASH_SOURCE[0]}")/kubernetes.yaml"
