# shellcheck shell=bash
# Moving slots and adding a group, as in docs/guides/sharding.md.
# shellcheck source=tests/documents/recipes/common.sh
source "$RECIPES/common.sh"

up 2
# The slot of `b` is below 8192, that of `a` above.
put a 1
put b 2
healthy 6
recipe sharding 'nodesync slots move' >owners
prints 8192-16383 cat owners
prints OK nodesync cli MSET a 3 b 4
has b 4

recipe sharding 'nodesync 5010' &
nodesync 5011 127.0.0.1:5010 127.0.0.1:5012 --extend 127.0.0.1:5000 &
nodesync 5012 127.0.0.1:5010 127.0.0.1:5011 --extend 127.0.0.1:5000 &
has a 3 5010
healthy 9

recipe backups 'nodesync backup --node 5003' >restored
prints 'takes the place of group 2' cat restored
put a 5
nodesync 5003 127.0.0.1:5004 127.0.0.1:5005 --extend 127.0.0.1:5000 &
nodesync 5004 127.0.0.1:5003 127.0.0.1:5005 --extend 127.0.0.1:5000 &
nodesync 5005 127.0.0.1:5003 127.0.0.1:5004 --extend 127.0.0.1:5000 &
has b 4
has a 5 5003
healthy 9
