#!/bin/sh
# The entry point of the image that replaces Redis's. It takes the same commands.
set -eu

case ${1:--} in
-* | *.conf) set -- redis-server "$@" ;;
esac

# Docker creates a missing bind mount for root. In the images of Redis and Valkey, the data belongs
# to the user 999.
case $(id -u):${1##*/} in
0:redis-server | 0:valkey-server)
    # A configuration file in the volume may be mounted read-only.
    find . ! -user 999 -exec chown --no-dereference 999 {} + || true
    exec setpriv --reuid 999 --regid 999 --clear-groups "$@"
    ;;
esac
exec "$@"
