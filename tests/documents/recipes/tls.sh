# shellcheck shell=bash
# The TLS command of docs/guides/tls.md, and renewing its certificate.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"
needs openssl

recipe three-machines 'umask 077'
recipe tls 'nodesync 5000 2=' 2>node1.log &
export NODESYNC_NODE=10.0.0.1:5000 NODESYNC_REQUIREPASS_FILE=password NODESYNC_TLS_CA_CERT_FILE=ca.crt
for id in 2 3; do
    other=$((5 - id))
    nodesync 5000 1=10.0.0.1:5000 $other=10.0.0.$other:5000 --id $id --bind 10.0.0.$id --dir $id \
        --peer-secret-file peer-secret --tls-cert-file node$id.crt --tls-key-file node$id.key --tls-only yes &
done
export NODESYNC_TLS_CERT_FILE=app.crt NODESYNC_TLS_KEY_FILE=app.key
put greeting hello

# shellcheck disable=SC2154 # the recipe sets it
certificate new "${signed[@]}" -addext subjectAltName=IP:10.0.0.1
mv new.key node1.key
mv new.crt node1.crt
eventually eval 'nodesync cli PING && grep "New certificates are in use" node1.log'
has greeting hello
