#!/usr/bin/env bash
# The checks of the chart that need only Helm: the generated manifests, and the refusal of mistakes.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
if ! command -v helm >/dev/null; then exec ../../.ci/skip "the Helm chart" helm; fi
export KUBECONFIG=/dev/null

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

render() {
    helm template "${RELEASE:-nodesync}" nodesync --kube-version 1.31.0 "$@" 2>&1
}

# refuses WORDS ARGUMENT...
refuses() {
    local output
    if output=$(render "${@:2}"); then fail "the chart accepts ${*:2}"; fi
    [[ $output == *"$1"* ]] || fail "the refusal of ${*:2} lacks \"$1\": $output"
}

helm lint --quiet --strict --kube-version 1.31.0 nodesync
bash manifests.sh | diff ../kubernetes.yaml - ||
    fail "run packaging/helm/manifests.sh >packaging/kubernetes.yaml"
# Helm orders the objects by their kind.
diff <(bash manifests.sh --set groups=2 | sort) <(../kubernetes-group.sh nodesync-b | sort - ../kubernetes.yaml) ||
    fail "kubernetes-group.sh and the chart make different groups"
[[ $(render --set groups=64 | grep '^  serviceName:' | sort -u | wc -l) -eq 64 ]] ||
    fail "64 groups need 64 names"

# shellcheck disable=SC2016 # The dollar sign is part of the value.
flags=$(render --values - <<<'settings: { maxclients: 1000000, log-date: yes, cluster: "a $(B) \"c" }')
# shellcheck disable=SC2016 # Kubernetes reads $$ as $.
for flag in '"--maxclients=1000000"' '"--log-date=yes"' '"--cluster=a $$(B) \"c"'; do
    [[ $flags == *"$flag"* ]] || fail "the settings lack $flag"
done

RELEASE=no refuses "release's name"
RELEASE=a.b refuses "release's name"
while read -r values words; do refuses "$words" --set "$values"; done <<'EOF'
replicas=5                                     replicas
groups=0                                       groups
groups=65                                      groups
members=1                                      members
members=4                                      members
image.repository=nodesync:0.4.0                repository
auth.password=secret                           password
spread.zones=true                              zones
slots.rate=fast                                rate
storage.size=10GB                              size
resources.limits.memory=512m                   memory
resources.limits=null                          limits
disruptionBudget.maxUnavailable=2              must leave a majority
podLabels.app=shop                             podLabels.app
tls.enabled=true                               enabled
tls.secret=certificate                         need a tls.mode
tls.mode=only,tls.extraNames={a}               needs tls.issuerRef.name
settings.dir=/tmp                              controls --dir
extraEnv[0].name=NODESYNC_DIR                  controls --dir
settings.masterauth=secret                     would show a password
archive.location=/data/archive                 location
archive.location=/shared/../data               location
archive.location=/shared                       needs storage.sharedClaim
restore.backup=s3://a/b,restore.archive=s3://a either restore.backup
restore.backup=s3://a/b,restore.before=7       need restore.archive
restore.archive=s3://a,restore.at=yesterday    yesterday
restore.at=2026-12-31T14:05:00Z,restore.before=7 either restore.at
groups=2,restore.archive=s3://a,archive.location=s3://a/ set restore.fromCluster
metrics.rules=alerts.yml                       --set-file
metrics.dashboard=dashboard.json               --set-file
EOF
echo "ok       Helm chart"
