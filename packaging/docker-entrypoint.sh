#!/bin/sh
# The entry point of the image that replaces Redis's. It takes the same commands, and obeys the
# variables of the official images of Redis and Valkey.
set -eu

# In those images, the data belongs to the user 999.
as_redis='setpriv --reuid 999 --regid 999 --clear-groups --no-new-privs'

# Docker creates a missing bind mount for root. A file in the volume may be mounted read-only.
give_data_to_redis() {
    find . ! -user 999 -exec chown --no-dereference 999 {} + || true
}

# As in Redis 8's image, a directory with further files may belong to the host, and stays as it is.
give_config_to_redis() {
    if [ -f "$1" ] && ! $as_redis test -r "$1"; then
        directory=$(dirname "$1")
        if [ "$(ls -A "$directory")" = "${1##*/}" ]; then
            chown 999 "$directory" "$1" || true
        fi
    fi
}

case ${1:--} in
-* | *.conf) set -- redis-server "$@" ;;
esac

# Valkey's image splits this variable into words. No word is a pattern for file names.
set -f
# shellcheck disable=SC2086
set -- "$@" ${VALKEY_EXTRA_FLAGS:-}

# Only its owner may read the data, unless the container was given another umask than the default.
if [ "$(umask)" = 0022 ]; then
    umask 0077
fi

case $(id -u):${SKIP_DROP_PRIVS:+skip}:${1##*/} in
0::redis-server | 0::valkey-server)
    # With `cap_drop: ALL`, root cannot become another user. It then keeps its files.
    if $as_redis true 2> /dev/null; then
        if [ -z "${SKIP_FIX_PERMS:-}" ]; then
            give_data_to_redis
            give_config_to_redis "${2:-}"
        fi
        exec $as_redis "$@"
    fi
    ;;
esac
exec "$@"
