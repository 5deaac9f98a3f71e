# A cluster of two groups with three containers each, to try sharding. From the project's root:
#
#   export NODESYNC_PASSWORD=secret
#   docker compose --file packaging/compose-groups.yaml up --build --wait
#   docker compose --file packaging/compose-groups.yaml exec node1 nodesync slots move 0-8191 --to 2
#   redis-cli -p 5001 -a secret mset hello 1 foo 2
#
# Clients reach the nodes at the ports 5001 to 5006 of this machine, and each node serves all keys.
# Groups call each other at the advertised addresses, so these are the containers' names. Clients of
# Redis Cluster follow them, and must run in this network.

name: nodesync-groups

x-node: &node
  image: nodesync
  build:
    context: ..
    dockerfile: packaging/Dockerfile
  environment:
    NODESYNC_REQUIREPASS: ${NODESYNC_PASSWORD:?choose a password}
  # Healthy means here that the node's group serves strong commands.
  healthcheck:
    test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:5000/readyz"]
    interval: 5s
    timeout: 3s
  restart: on-failure
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  # Group 1 founds the cluster, and owns all slots at first.
  node1:
    <<: *node
    command: ["5000", "2=node2:5000", "3=node3:5000", "--id=1", "--advertise=node1"]
    ports: ["127.0.0.1:5001:5000"]
    volumes: ["node1:/data"]
  node2:
    <<: *node
    command: ["5000", "1=node1:5000", "3=node3:5000", "--id=2", "--advertise=node2"]
    ports: ["127.0.0.1:5002:5000"]
    volumes: ["node2:/data"]
  node3:
    <<: *node
    command: ["5000", "1=node1:5000", "2=node2:5000", "--id=3", "--advertise=node3"]
    ports: ["127.0.0.1:5003:5000"]
    volumes: ["node3:/data"]
  # Group 2 extends it. Only its first start needs node1.
  node4:
    <<: *node
    command: ["5000", "5=node5:5000", "6=node6:5000", "--id=4", "--advertise=node4", "--extend=node1:5000"]
    ports: ["127.0.0.1:5004:5000"]
    volumes: ["node4:/data"]
  node5:
    <<: *node
    command: ["5000", "4=node4:5000", "6=node6:5000", "--id=5", "--advertise=node5", "--extend=node1:5000"]
    ports: ["127.0.0.1:5005:5000"]
    volumes: ["node5:/data"]
  node6:
    <<: *node
    command: ["5000", "4=node4:5000", "5=node5:5000", "--id=6", "--advertise=node6", "--extend=node1:5000"]
    ports: ["127.0.0.1:5006:5000"]
    volumes: ["node6:/data"]

volumes:
  node1:
  node2:
  node3:
  node4:
  node5:
  node6:
