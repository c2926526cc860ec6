# Three members and Prometheus on one machine. Load the image, create the cluster's token once
# in this directory, and start:
#
#   (umask 077; set -C; echo "MUSTER_TOKEN=$(docker run --rm ghcr.io/musterhq/muster:0.7.0 token new)" > token.env)
#   docker compose up -d
#   docker compose exec m1 muster status
#
#   clients     https://127.0.0.1:2379, https://127.0.0.1:2479, https://127.0.0.1:2579
#   console     export $(cat token.env); muster console
#   Prometheus  http://127.0.0.1:9090
#
# Clients need a certificate: `export $(cat token.env); muster cert client root`.

x-member: &member
  image: ghcr.io/musterhq/muster:0.7.0
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  restart: unless-stopped
  env_file: [token.env]
  environment:
    MUSTER_SEEDS: m1:2380,m2:2380,m3:2380
    MUSTER_LISTEN: https://0.0.0.0:2379 # with https://, a member does not start without the token
    MUSTER_PEER_LISTEN: 0.0.0.0:2380
    MUSTER_LISTEN_METRICS: http://0.0.0.0:2381
    MUSTER_INITIAL_AUTO_COMPACTION_RETENTION: 1h # a cluster that was founded without it keeps its history

services:
  m1:
    <<: *member
    command: serve --name m1 --advertise m1:2379 --peer-advertise m1:2380
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["m1:/var/lib/muster"]
  m2:
    <<: *member
    command: serve --name m2 --advertise m2:2379 --peer-advertise m2:2380
    ports: ["127.0.0.1:2479:2379"]
    volumes: ["m2:/var/lib/muster"]
  m3:
    <<: *member
    command: serve --name m3 --advertise m3:2379 --peer-advertise m3:2380
    ports: ["127.0.0.1:2579:2379"]
    volumes: ["m3:/var/lib/muster"]
  prometheus:
    image: quay.io/prometheus/prometheus:v3.5.0
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./compose-prometheus.yaml:/etc/prometheus/prometheus.yml:ro,z
      - ../monitoring/alerts.yaml:/etc/prometheus/alerts.yaml:ro,z
      - prometheus:/prometheus

volumes:
  m1:
  m2:
  m3:
  prometheus:
