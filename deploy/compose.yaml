# A three-node development cluster. "make image" builds the image, and
# "docker compose -f deploy/compose.yaml up --wait" starts it.
# It runs without TLS: only this host and the Compose network can reach the nodes.
name: holdfast

x-node: &node
  image: holdfast
  restart: unless-stopped
  # A graceful shutdown transfers leadership and takes up to 15 seconds.
  stop_grace_period: 20s
  healthcheck:
    test: [CMD, /usr/local/bin/holdfast, health, --ready]
    interval: 5s
    timeout: 5s
    start_period: 1m

x-settings: &settings
  HOLDFAST_PEERS: n1=n1:7400,n2=n2:7400,n3=n3:7400
  HOLDFAST_DATA_DIR: /data
  HOLDFAST_ADDR: :7400
  HOLDFAST_HTTP_ADDR: :8400
  HOLDFAST_VALUE_STORE: /values
  HOLDFAST_INSECURE: "true"

services:
  n1:
    <<: *node
    environment: {<<: *settings, HOLDFAST_ID: n1}
    volumes: ["n1:/data", "values:/values"]
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:8400:8400"]
  n2:
    <<: *node
    environment: {<<: *settings, HOLDFAST_ID: n2}
    volumes: ["n2:/data", "values:/values"]
    ports: ["127.0.0.1:7401:7400", "127.0.0.1:8401:8400"]
  n3:
    <<: *node
    environment: {<<: *settings, HOLDFAST_ID: n3}
    volumes: ["n3:/data", "values:/values"]
    ports: ["127.0.0.1:7402:7400", "127.0.0.1:8402:8400"]

volumes:
  n1:
  n2:
  n3:
  # Shared by all nodes, for inputs and results over 1 MiB.
  values:
