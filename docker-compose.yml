# Five independent nodes for a quorum lock, on the loopback ports 7101 to 7105.
#
#   docker compose up -d --wait      or, with the older program:  docker-compose up -d
#
# They are independent: no replication, no cluster. A lock needs any three of them.
# On one host, locks survive the loss of two nodes, but not the loss of the host. Use this for development
# and tests. For production, put one node on each of five hosts, with the same settings.
#
# REDQUORUM_IMAGE   another image: Redis 6.2 or newer, or Valkey
# REDQUORUM_SERVER  its server program. Set valkey-server for Valkey, whose image otherwise runs the server as root
#
# Redis 8.2 gets fixes for longer than 8.12, but cannot open the volumes that 8.8 or newer has written. To use it,
# set REDQUORUM_IMAGE=redis:8.2-alpine before the first start, and for every later one.

x-node: &node
  image: "${REDQUORUM_IMAGE:-redis:8.12-alpine}"
  command:
    - "${REDQUORUM_SERVER:-redis-server}"
    - "--port"
    - "6379"
    # In protected mode, a node answers only clients in its own container. The ports below are published only
    # on the host's loopback, so other machines cannot connect. Set a password before you publish them wider.
    - "--protected-mode"
    - "no"
    - "--dir"
    - "/data"
    # The node writes every change to disk before it replies, so it keeps its locks in a restart. Clients that were
    # connected before count its vote at once, and new clients after one restart delay. With "everysec" the node
    # could lose the last second, so all clients would wait.
    - "--appendonly"
    - "yes"
    - "--appendfsync"
    - "always"
    # If the file has lost its end, the node must not start as if nothing were missing.
    - "--aof-load-truncated"
    - "no"
    # The append-only file has everything. Snapshots would only add pauses.
    - "--save"
    - ""
    # A full node must refuse new locks. If it evicted a key, it would free a lock that is held.
    - "--maxmemory-policy"
    - "noeviction"
  healthcheck:
    # Without a shell, which a minimal image lacks. -e: an error, such as LOADING, is not healthy.
    test: ["CMD", "redis-cli", "-e", "ping"]
    interval: 2s
    timeout: 2s
    retries: 15
  restart: unless-stopped

services:
  redquorum-1:
    <<: *node
    ports: ["127.0.0.1:7101:6379"]
    volumes: ["redquorum-1:/data"]
  redquorum-2:
    <<: *node
    ports: ["127.0.0.1:7102:6379"]
    volumes: ["redquorum-2:/data"]
  redquorum-3:
    <<: *node
    ports: ["127.0.0.1:7103:6379"]
    volumes: ["redquorum-3:/data"]
  redquorum-4:
    <<: *node
    ports: ["127.0.0.1:7104:6379"]
    volumes: ["redquorum-4:/data"]
  redquorum-5:
    <<: *node
    ports: ["127.0.0.1:7105:6379"]
    volumes: ["redquorum-5:/data"]

# One for each: two nodes on one file would be one node.
volumes:
  redquorum-1:
  redquorum-2:
  redquorum-3:
  redquorum-4:
  redquorum-5:
