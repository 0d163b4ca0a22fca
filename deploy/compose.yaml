# Three nodes on one machine. docs/install.md says how to start them.
name: insidb

x-node: &node
  image: insidb
  # You build the image. One of that name in a registry is not ours.
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  # Other containers reach any running node as redis://insidb:6380. See docs/failover.md.
  networks:
    default:
      aliases: [insidb]

x-settings: &settings
  INSIDB_INSTANCE_SECRET: ${INSIDB_INSTANCE_SECRET:?put it into the file .env, see docs/install.md}
  # If .env has them. See docs/password.md.
  INSIDB_PASSWORD:
  INSIDB_CACHE_DATABASES:
  INSIDB_REDIS_CLUSTER:
  INSIDB_PEER_ADDRESS: 0.0.0.0:8082
  INSIDB_JOIN: node1:8082,node2:8082,node3:8082
  INSIDB_FOUNDER: node1:8082
  INSIDB_RESP_ADDRESS: 0.0.0.0:6380
  # Sentinels tell clients the containers' names, which only other containers can resolve. So this port is not published.
  INSIDB_SENTINEL_ADDRESS: 0.0.0.0:26380

services:
  node1:
    <<: *node
    environment:
      <<: *settings
      INSIDB_PEER_ADVERTISE: node1:8082
      INSIDB_RESP_ADVERTISE: node1:6380
      INSIDB_SENTINEL_ADVERTISE: node1:26380
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:8081:8081", "127.0.0.1:6380:6380"]
    volumes: ["node1:/var/lib/insidb"]
  node2:
    <<: *node
    environment:
      <<: *settings
      INSIDB_PEER_ADVERTISE: node2:8082
      INSIDB_RESP_ADVERTISE: node2:6380
      INSIDB_SENTINEL_ADVERTISE: node2:26380
    ports: ["127.0.0.1:8082:8080", "127.0.0.1:8083:8081", "127.0.0.1:6381:6380"]
    volumes: ["node2:/var/lib/insidb"]
  node3:
    <<: *node
    environment:
      <<: *settings
      INSIDB_PEER_ADVERTISE: node3:8082
      INSIDB_RESP_ADVERTISE: node3:6380
      INSIDB_SENTINEL_ADVERTISE: node3:26380
    ports: ["127.0.0.1:8084:8080", "127.0.0.1:8085:8081", "127.0.0.1:6382:6380"]
    volumes: ["node3:/var/lib/insidb"]

volumes:
  node1:
  node2:
  node3:
