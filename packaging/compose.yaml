# A cluster of three containers on one machine, to try it. From the project's root:
#
#   export NODESYNC_PASSWORD=secret
#   docker compose --file packaging/compose.yaml up --build
#   redis-cli -p 5001 -a secret set hello world
#
# Clients reach the nodes at the ports 5001 to 5003 of this machine. The nodes advertise these
# addresses to cluster clients; for such clients in other containers, remove `--advertise`.

name: nodesync

x-node: &node
  image: nodesync
  build:
    context: ..
    dockerfile: packaging/Dockerfile
  environment:
    NODESYNC_REQUIREPASS: ${NODESYNC_PASSWORD:?choose a password}
  # Healthy means here that the node serves strong commands.
  healthcheck:
    test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:5000/readyz"]
    interval: 5s
    timeout: 3s
  restart: on-failure
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  node1:
    <<: *node
    command: ["5000", "2=node2:5000", "3=node3:5000", "--id=1", "--advertise=127.0.0.1:5001"]
    ports: ["127.0.0.1:5001:5000"]
    volumes: ["node1:/data"]
  node2:
    <<: *node
    command: ["5000", "1=node1:5000", "3=node3:5000", "--id=2", "--advertise=127.0.0.1:5002"]
    ports: ["127.0.0.1:5002:5000"]
    volumes: ["node2:/data"]
  node3:
    <<: *node
    command: ["5000", "1=node1:5000", "2=node2:5000", "--id=3", "--advertise=127.0.0.1:5003"]
    ports: ["127.0.0.1:5003:5000"]
    volumes: ["node3:/data"]

volumes:
  node1:
  node2:
  node3:
