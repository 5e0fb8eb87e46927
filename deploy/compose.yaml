# Runs a three-node cluster and the console on one machine. Start it with:
# export RESPLOCK_CLUSTER_SECRET=$(openssl rand -hex 32)
# RESPLOCK_REQUIREPASS=secret docker compose -f deploy/compose.yaml up --build
# From the host, the nodes are at 127.0.0.1:7501 to 7503, and the console is at http://127.0.0.1:7400.
name: resplock

x-node: &node
  image: resplock
  restart: unless-stopped
  environment: &settings
    RESPLOCK_CLUSTER: n1=n1:7379,n2=n2:7379,n3=n3:7379
    RESPLOCK_REQUIREPASS: ${RESPLOCK_REQUIREPASS:?set a password for clients}
    RESPLOCK_CLUSTER_SECRET: ${RESPLOCK_CLUSTER_SECRET:?generate one for the nodes with openssl rand -hex 32}
    # Set it to clock if 0.12.0 or earlier created the cluster, or deleting the volumes would lower its fencing tokens.
    RESPLOCK_INITIAL_TOKEN: ${RESPLOCK_INITIAL_TOKEN:-}

# Only n1 builds the image, because concurrent builds of one tag race.
x-built-by-n1: &built-by-n1
  pull_policy: never
  depends_on: [n1]

services:
  n1:
    <<: *node
    build: { context: .., dockerfile: deploy/Containerfile }
    environment: { <<: *settings, RESPLOCK_NODE_ID: n1 }
    ports: ["127.0.0.1:7501:7379"]
    volumes: ["n1:/data"]
  n2:
    <<: [*node, *built-by-n1]
    environment: { <<: *settings, RESPLOCK_NODE_ID: n2 }
    ports: ["127.0.0.1:7502:7379"]
    volumes: ["n2:/data"]
  n3:
    <<: [*node, *built-by-n1]
    environment: { <<: *settings, RESPLOCK_NODE_ID: n3 }
    ports: ["127.0.0.1:7503:7379"]
    volumes: ["n3:/data"]
  console:
    <<: *built-by-n1
    image: resplock
    command: [console, --require-login, --url=redis://n1:7379, --url=redis://n2:7379, --url=redis://n3:7379]
    restart: unless-stopped
    environment: { RESPLOCK_CONSOLE_HOST: 0.0.0.0 }
    ports: ["127.0.0.1:7400:7400"]
    healthcheck: { disable: true } # the image's health check only works for nodes

volumes: { n1: {}, n2: {}, n3: {} }
