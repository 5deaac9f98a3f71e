# shellcheck shell=bash
# docs/guides/three-machines.md from top to bottom, and a restore with the settings of the service.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs curl openssl redis-cli

# on ID COMMAND...: runs the command on a machine, in its home.
on() (
    export HOME=$RECIPES/machine$1
    unset "${!NODESYNC_@}"
    mkdir -p "$HOME"
    cd "$HOME"
    id=$1 enter "${@:2}"
)

# Stands for systemd: it runs the unit's command as the unit's user.
systemctl() {
    local unit=$PROJECT/packaging/nodesync.service command
    case $* in
        daemon-reload) ;;
        'enable --now nodesync')
            # On loopback the settings are not where the unit expects them.
            command=$(sed -n 's|^ExecStart=/usr/bin/\(.*\) /etc.*|\1|p' "$unit")
            sudo -u "$(sed -n 's/^User=//p' "$unit")" \
                sh -c "echo \$\$ >/var/lib/nodesync/pid && exec $command /etc/nodesync/nodesync.toml" &
            ;;
        'stop nodesync')
            kill "$(cat "/var/lib/nodesync/pid")"
            eventually prints refused bash -c "echo >/dev/tcp/10.0.0.${id:?}/5000"
            ;;
        'restart nodesync')
            systemctl stop nodesync
            eventually test ! -e "/proc/$(cat "/var/lib/nodesync/pid")/exe"
            systemctl enable --now nodesync
            ;;
        *) return 1 ;;
    esac
}

if [[ ${MACHINES:-} == namespaces ]]; then
    # shellcheck source=tests/documents/recipes/namespaces.sh
    source "$RECIPES/namespaces.sh"
else
    enter() {
        mkdir -p "/etc/nodesync"
        "$@"
    }
    # A firewall would act on the developer's machine.
    nft() { :; }
fi

recipe three-machines 'umask 077'
umask 022
for machine in 1 2 3; do
    on $machine recipe three-machines 'sudo install -m 640 -g nodesync'
    on $machine recipe three-machines 'sudo tee'
    on $machine recipe three-machines 'sudo -u nodesync nodesync config'
done

check() {
    recipe three-machines 'export NODESYNC_NODE' >checked
    prints '^healthy' cat checked && prints '^OK$' cat checked
}
eventually check
if [[ ${MACHINES:-} == namespaces ]]; then check_firewall; fi
prints '3 voters in 3 zones' on 1 recipe three-machines 'sudo nodesync doctor'

on 3 recipe three-machines 'sudo systemctl stop'
eventually prints '^hello$' recipe three-machines 'nodesync cli GET'
recipe three-machines 'nodesync backup'
put greeting later

for machine in 1 2; do on $machine systemctl stop nodesync; done
for machine in 1 2 3; do on $machine eval 'mv /var/lib/nodesync/data old'; done
install -m 644 monday.backup "$RECIPES/machine1"
prints 'start node 1 ' on 1 recipe recovery 'sudo -u nodesync'
for machine in 1 2 3; do on $machine systemctl enable --now nodesync; done
has greeting hello 10.0.0.3:5000
# The next recipe may ask any node, and one that still loads its users refuses it.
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
