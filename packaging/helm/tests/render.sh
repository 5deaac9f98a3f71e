#!/usr/bin/env bash
# The checks of the chart that need only Helm: the generated manifests, the refusal of mistakes, and its
# use by a parent chart.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
if ! command -v helm >/dev/null; then exec ../../.ci/skip "the Helm chart" helm; fi
export KUBECONFIG=/dev/null

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

render() {
    helm template "${RELEASE:-nodesync}" "${CHART:-nodesync}" --kube-version 1.31.0 "$@" 2>&1
}

# refuses WORDS ARGUMENT...
refuses() {
    local output
    if output=$(render "${@:2}"); then fail "the chart accepts ${*:2}"; fi
    [[ $output == *"$1"* ]] || fail "the refusal of ${*:2} lacks \"$1\": $output"
}

# renders COUNT WORDS: checks the number of lines in `objects` that have these words.
renders() {
    local count
    count=$(grep -cF -- "$2" <<<"$objects") || true
    [[ $count -eq $1 ]] || fail "$count lines instead of $1 have $2: $objects"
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
image.repository=nodesync:0.5.0                repository
image.pullPolicy=always                        pullPolicy
enabled=no                                     enabled
fullnameOverride=Store                         fullnameOverride
affinity.podAntiAffinity.preferred=1           preferred
groups=2,jobLabels.app=nodesync-b              jobLabels.app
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
restore.secret=key                             restore.secret needs
restore.backup=s3://a/b,restore.secret=A_KEY   secret
restore.archive=s3://a,restore.at=yesterday    yesterday
restore.at=2026-12-31T14:05:00Z,restore.before=7 either restore.at
groups=2,restore.archive=s3://a,archive.location=s3://a/ set restore.fromCluster
metrics.rules=alerts.yml                       --set-file
metrics.dashboard=dashboard.json               --set-file
EOF

everything=(--set 'groups=2,tls.mode=only,tls.issuerRef.name=ca,metrics.secret=metrics' --set-file
    'metrics.rules=../../contrib/prometheus-alerts.yml,metrics.dashboard=../../contrib/grafana-dashboard.json')
[[ -z $(render "${everything[@]}" --set enabled=false) ]] || fail "a disabled chart renders objects"
# `--reuse-values` leaves out the values that the former chart lacked.
absent=enabled=null,fullnameOverride=null,image.pullPolicy=null,affinity=null,jobLabels=null,restore.secret=null
diff <(render "${everything[@]}") <(render "${everything[@]}" --set "$absent") ||
    fail "an upgrade from 0.3.0 would differ from an installation"
# Argo CD names the release after its application, which may break the chart's rule for names.
diff <(RELEASE=store render "${everything[@]}" | sed 's/instance":"store"/instance":"1.eu"/') \
    <(RELEASE=1.eu render "${everything[@]}" --set fullnameOverride=store) ||
    fail "fullnameOverride must replace the release's name in all objects"

for state in backup=s3://a/b archive=s3://a; do
    encrypted=$(render --set "groups=2,restore.$state,restore.secret=age")
    # Each group has one volume and one mount, so no Job and no node sees the key.
    objects=$encrypted
    renders 2 'secretName: "age"'
    renders 2 "name: restore-key, mountPath:"
    renders 0 --secret
    objects=$(sed -n '/^      initContainers:$/,/^      containers:$/p' <<<"$encrypted")
    renders 2 "name: restore-key, mountPath: /etc/nodesync-restore,"
    renders 2 '"--decrypt-with=/etc/nodesync-restore/secret.key"'
    objects=$(render --set "restore.$state")
    renders 0 restore-key
    renders 0 --decrypt-with
done
# The chart would take the upgrade of a restored 0.4.0 for another restore.
renders 1 'RESTORE: "{\"archive\":\"s3://a\",\"at\":\"\",\"backup\":\"\",\"before\":\"\",\"fromCluster\":\"\"}"'

scratch=$(mktemp -d)
trap 'rm -r "$scratch"' EXIT
cp -R nodesync tests "$scratch"
RELEASE=shop CHART=$scratch/tests/shop
helm dependency update --skip-refresh "$CHART" >/dev/null
helm lint --quiet --strict --with-subcharts --kube-version 1.31.0 "$CHART"

objects=$(render --set nodesync.enabled=false)
renders 0 "# Source: shop/charts/"
objects=$(render --set sessions.enabled=true,sessions.groups=2)
[[ $(sed -n 's/^  serviceName: //p' <<<"$objects" | sort | xargs) == "sessions sessions-b shop-store" ]] ||
    fail "each alias needs its own groups"
refuses "a group named shop" --set sessions.enabled=true,sessions.fullnameOverride=,nodesync.fullnameOverride=
refuses "a group named shop-store-b" \
    --set sessions.enabled=true,sessions.fullnameOverride=shop-store-b,nodesync.groups=2
refuses "replicas" --set nodesync.replicas=5

values=$scratch/values.yaml
cat >"$values" <<'EOF'
nodesync:
  groups: 2
  tls: { mode: only }
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution: [{ weight: 7, podAffinityTerm: { topologyKey: rack } }]
  extraVolumes:
    - { name: a, secret: { secretName: a } }
    - { name: b, configMap: { name: b } }
    - { name: c, projected: { sources: [{ secret: { name: c } }, { configMap: { name: d } }] } }
    - { name: e, persistentVolumeClaim: { claimName: e } }
    - { name: f, csi: { driver: f } }
EOF
objects=$(render --values "$values" --show-only charts/nodesync/templates/groups.yaml)
for words in "imagePullPolicy: Never" nodeAffinity: '"matchLabelKeys"' '"weight":7' "weight: 100" '"claimName"'; do
    renders 2 "$words"
done
renders 0 '"optional"'
renders 0 "optional: true"
renders 0 '"team"'

hooks=$(render --values "$values" --show-only charts/nodesync/templates/hooks.yaml)
objects=$hooks
renders 4 '"team":"shop"'
renders 2 "imagePullPolicy: Never"
renders 2 nodeAffinity:
renders 0 podAntiAffinity
# The parent's objects do not exist yet when "prepare" runs, so none of its volumes may wait for one.
objects=$(sed -n '/^  name: shop-store-prepare$/,/^---$/p' <<<"$hooks")
renders 2 "defaultMode: 0440, optional: true }"
renders 1 '{"optional":true,"secretName":"a"}'
renders 1 '{"name":"b","optional":true}'
renders 1 '[{"secret":{"name":"c","optional":true}},{"configMap":{"name":"d","optional":true}}]'
renders 2 '{"emptyDir":{},"name":'
renders 0 '"claimName"'
echo "ok       Helm chart"
