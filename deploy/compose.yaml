# Three servers on one host, to try: docker compose -f deploy/compose.yaml up --build
# A client on the host: nbdinfo nbd://127.0.0.1:10809/vol0
# Commands: docker compose -f deploy/compose.yaml exec a blockrepl status
x-server: &server
  build: {context: .., dockerfile: deploy/Containerfile}
  stop_grace_period: 20s
  restart: unless-stopped
  cap_add: [SYS_RESOURCE] # so that the dirty pages of a client on this host cannot stop the servers
  environment: &environment
    BLOCKREPL_CLUSTER: compose
    BLOCKREPL_NBD: "0.0.0.0:10809"
    BLOCKREPL_PEERS: "0.0.0.0:10810"
    BLOCKREPL_METRICS: "0.0.0.0:10812"
    # BLOCKREPL_METRICS_FROM: "172.16.0.0/12" # who may read the metrics
    BLOCKREPL_SERVERS: "a=a:10810;b=b:10810;c=c:10810"
    BLOCKREPL_VOLUMES: "vol0 size=1GiB servers=a,b,c"
    BLOCKREPL_INSECURE: "true" # the network of this file's containers alone
services:
  a:
    <<: *server
    environment: {<<: *environment, BLOCKREPL_ID: a}
    ports: ["127.0.0.1:10809:10809"]
    volumes: ["a:/var/lib/blockrepl"]
  b:
    <<: *server
    environment: {<<: *environment, BLOCKREPL_ID: b}
    ports: ["127.0.0.1:10819:10809"]
    volumes: ["b:/var/lib/blockrepl"]
  c:
    <<: *server
    environment: {<<: *environment, BLOCKREPL_ID: c}
    ports: ["127.0.0.1:10829:10809"]
    volumes: ["c:/var/lib/blockrepl"]
volumes: {a: {}, b: {}, c: {}}
