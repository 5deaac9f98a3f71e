# shellcheck shell=bash
# docs/guides/three-machines.md from top to bottom.
# shellcheck source=tests/documents/recipes/machines.sh
source "$RECIPES/machines.sh"
needs curl redis-cli

start_cluster
eventually shows recipe three-machines 'nodesync status REDISCLI_AUTH'
check_firewall
prints '3 voters in 3 zones' on 1 recipe three-machines 'sudo nodesync doctor'

on 3 recipe three-machines 'sudo systemctl stop'
eventually prints '^hello$' recipe three-machines 'nodesync cli GET'
recipe three-machines 'nodesync backup'
on 3 recipe operations 'sudo systemctl start nodesync'
healthy 3

recipe three-machines 'certificate prometheus'
eventually prints '^nodesync_leader_id' curl --silent --noproxy '*' --cacert ca.crt --cert prometheus.crt \
    --key prometheus.key --user "prometheus:$(cat prometheus.password)" https://10.0.0.2:5000/metrics

# Only in namespaces does the service have a user of its own, whose home holds the credentials.
[[ ${MACHINES:-} == namespaces ]] || exit 0
needs minio
mkdir -p buckets/backups
MINIO_ROOT_USER=key MINIO_ROOT_PASSWORD=long-secret MINIO_UPDATE=off MINIO_BROWSER=off MINIO_CI_CD=on \
    minio server --quiet --certs-dir certs --address 10.0.1.1:9000 buckets &
eventually curl --fail --noproxy '*' http://10.0.1.1:9000/minio/health/cluster
for machine in 1 2 3; do
    printf '%s\n' '[default]' 'endpoint_url = http://10.0.1.1:9000' 'aws_access_key_id = key' \
        'aws_secret_access_key = long-secret' >"$RECIPES/machine$machine/aws-config"
    healthy 3
    on $machine recipe three-machines 'sudo -u nodesync mkdir'
done
eventually prints ': sound$' on 1 recipe three-machines 'sudo -u nodesync nodesync archive'

# The service's user finds the credentials for a restore too.
on_each '1 2 3' recipe lost-cluster 'sudo systemctl stop'
on_each '1 2 3' recipe lost-cluster 'sudo mv -T /var/lib/nodesync/data /var/lib/nodesync/data.old'
ARCHIVE=s3://backups/nodesync on 1 recipe lost-cluster 'sudo -u nodesync nodesync restore --archive'
start_new_cluster
has greeting hello
