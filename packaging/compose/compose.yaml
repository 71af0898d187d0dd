# Three data servers, three sentinels and a proxy to the master. See docs/containers.md.
#
#   (umask 077; for name in DATA_PASSWORD SENTINEL_PASSWORD CLUSTER_SECRET; do
#       echo "$name=$(openssl rand -hex 24)"; done > .env)
#   echo REDIS_COMPATIBILITY=latest >> .env
#   docker compose up --detach --wait
name: vedette

x-container: &container
  image: ${VEDETTE_IMAGE:-vedette:0.5.0}
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  restart: unless-stopped

x-healthcheck: &healthcheck
  interval: 5s
  timeout: 5s
  retries: 3
  start_period: 60s

x-server: &server
  <<: *container
  command: [server]
  # Must cover a switchover and the final snapshot.
  stop_grace_period: 60s
  healthcheck:
    <<: *healthcheck
    test: [CMD, vedette, health, server, --ready]

x-server-environment: &server-environment
  # Tells the forecast that all containers are lost together.
  VEDETTE_MACHINE: compose
  VEDETTE_SERVER_BIND: "*"
  VEDETTE_SERVER_DIR: /data
  VEDETTE_SERVER_APPENDONLY: "yes"
  # `latest` gives the reply forms of Redis 8, and `default` those of Redis 7.0.
  VEDETTE_SERVER_REDIS_COMPATIBILITY: ${REDIS_COMPATIBILITY:-default}
  VEDETTE_SERVER_REQUIRE_SUPERVISION: "yes"
  VEDETTE_SERVER_REQUIREPASS: ${DATA_PASSWORD:?set it in .env, as the top of compose.yaml shows}
  VEDETTE_SERVER_MASTERAUTH: ${DATA_PASSWORD}
  VEDETTE_SERVER_INITIAL_MASTER: server-1 6379

x-sentinel: &sentinel
  <<: *container
  command: [sentinel]
  healthcheck:
    <<: *healthcheck
    test: [CMD, vedette, health, sentinel, --ready]

x-sentinel-environment: &sentinel-environment
  VEDETTE_MACHINE: compose
  VEDETTE_SENTINEL_BIND: "*"
  VEDETTE_SENTINEL_DIR: /data
  VEDETTE_SENTINEL_HTTP: 0.0.0.0:26380
  VEDETTE_SENTINEL_PEERS: 1=sentinel-1:26379,2=sentinel-2:26379,3=sentinel-3:26379
  VEDETTE_SENTINEL_CLUSTER_SECRET: ${CLUSTER_SECRET:?set it in .env, as the top of compose.yaml shows}
  VEDETTE_SENTINEL_REQUIREPASS: ${SENTINEL_PASSWORD:?set it in .env, as the top of compose.yaml shows}
  VEDETTE_SENTINEL_MASTERS__0__NAME: mymaster
  VEDETTE_SENTINEL_MASTERS__0__ADDRESS: server-1:6379
  VEDETTE_SENTINEL_MASTERS__0__REPLICAS: server-2:6379,server-3:6379
  # Initial values. Later, use `vedette config set mymaster durability sync`. See docs/durability.md.
  VEDETTE_SENTINEL_MASTERS__0__DURABILITY: ${DURABILITY:-async}
  VEDETTE_SENTINEL_MASTERS__0__WHEN_DEGRADED: ${WHEN_DEGRADED:-refuse}
  # A failover must end before clients of a proxy time out and repeat a write. redis-py does so after 5 s.
  VEDETTE_SENTINEL_MASTERS__0__DOWN_AFTER_MILLISECONDS: ${DOWN_AFTER_MS:-2000}
  VEDETTE_SENTINEL_AUTH_PASS: ${DATA_PASSWORD}
  # For operator commands, as in `docker compose exec sentinel-1 vedette status`.
  VEDETTE_PASSWORD_FILE: env:VEDETTE_SENTINEL_REQUIREPASS
  VEDETTE_SERVER_PASSWORD: ${DATA_PASSWORD}

services:
  server-1:
    <<: *server
    environment: { <<: *server-environment, VEDETTE_SERVER_REPLICA_ANNOUNCE_IP: server-1 }
    volumes: ["server-1:/data"]
  server-2:
    <<: *server
    environment: { <<: *server-environment, VEDETTE_SERVER_REPLICA_ANNOUNCE_IP: server-2 }
    volumes: ["server-2:/data"]
  server-3:
    <<: *server
    environment: { <<: *server-environment, VEDETTE_SERVER_REPLICA_ANNOUNCE_IP: server-3 }
    volumes: ["server-3:/data"]

  sentinel-1:
    <<: *sentinel
    environment: { <<: *sentinel-environment, VEDETTE_SENTINEL_ID: "1" }
    volumes: ["sentinel-1:/data"]
    # The status page and the metrics.
    ports: ["127.0.0.1:${HTTP_PORT:-26380}:26380"]
  sentinel-2:
    <<: *sentinel
    environment: { <<: *sentinel-environment, VEDETTE_SENTINEL_ID: "2" }
    volumes: ["sentinel-2:/data"]
  sentinel-3:
    <<: *sentinel
    environment: { <<: *sentinel-environment, VEDETTE_SENTINEL_ID: "3" }
    volumes: ["sentinel-3:/data"]

  # Sentinels answer with container names, which only containers can resolve. Clients on the host use the proxy.
  master: &proxy
    <<: *container
    command: [proxy, mymaster, --listen, "0.0.0.0:6379"]
    environment: &proxy-environment
      SENTINEL_PASSWORD: ${SENTINEL_PASSWORD}
      VEDETTE_SENTINEL: sentinel-1:26379,sentinel-2:26379,sentinel-3:26379
      VEDETTE_PASSWORD_FILE: env:SENTINEL_PASSWORD
    ports: ["127.0.0.1:${MASTER_PORT:-6379}:6379"]
    # Longer than the 10 s in which the proxy drains its connections.
    stop_grace_period: 15s
    healthcheck:
      <<: *healthcheck
      test: [CMD, vedette, health, proxy, --ready, "127.0.0.1:6379"]

  # A transparent proxy, whose clients notice a failover only as a pause. Put COMPOSE_PROFILES=proxy into .env.
  proxy:
    <<: *proxy
    profiles: [proxy]
    environment:
      <<: *proxy-environment
      VEDETTE_PROXY_MODE: transparent
      VEDETTE_PROXY_WAIT: "30"
      VEDETTE_PROXY_HTTP: 0.0.0.0:26378
      # Makes the servers trust the client addresses that the proxy passes on.
      DATA_PASSWORD: ${DATA_PASSWORD}
      VEDETTE_PROXY_SERVER_PASSWORD_FILE: env:DATA_PASSWORD
    ports: ["127.0.0.1:${PROXY_PORT:-6390}:6379"]

volumes:
  server-1:
  server-2:
  server-3:
  sentinel-1:
  sentinel-2:
  sentinel-3:
