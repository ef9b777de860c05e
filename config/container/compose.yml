# A three-node demo cluster on one machine. To survive a machine failure, run each node on a separate machine.
#   echo "PUNCTUAL_PEER_SECRET=$(openssl rand -hex 32)" > .env
#   echo "punctual_$(openssl rand -hex 32)" > admin-token && chmod 644 admin-token
#   docker compose up -d
#   export PUNCTUAL_SERVER=http://127.0.0.1:7071,http://127.0.0.1:7072,http://127.0.0.1:7073 PUNCTUAL_TOKEN_FILE=admin-token
#   punctual cluster status
name: punctual

x-node: &node
  image: punctual
  build: { context: .., dockerfile: container/Containerfile }
  restart: on-failure
  stop_grace_period: 60s
  environment:
    PUNCTUAL_PEER_SECRET: "${PUNCTUAL_PEER_SECRET:?see the head of this file}"
  secrets: [admin-token]
  ulimits: { nofile: 65536 }

services:
  node-1:
    <<: *node
    ports: ["127.0.0.1:7071:7070"]
    volumes: ["data-1:/data"]
    configs: [{ source: node-1, target: /etc/punctual/punctual.toml }]
    networks: { nodes: { ipv4_address: 172.30.70.11 } }
  node-2:
    <<: *node
    ports: ["127.0.0.1:7072:7070"]
    volumes: ["data-2:/data"]
    configs: [{ source: node-2, target: /etc/punctual/punctual.toml }]
    networks: { nodes: { ipv4_address: 172.30.70.12 } }
  node-3:
    <<: *node
    ports: ["127.0.0.1:7073:7070"]
    volumes: ["data-3:/data"]
    configs: [{ source: node-3, target: /etc/punctual/punctual.toml }]
    networks: { nodes: { ipv4_address: 172.30.70.13 } }

networks:
  nodes:
    ipam: { config: [{ subnet: 172.30.70.0/24 }] }

volumes: { data-1: {}, data-2: {}, data-3: {} }

secrets:
  admin-token: { file: ./admin-token }

configs:
  node-1:
    content: |
      node_id = 1
      data_dir = "/data"
      listen = "172.30.70.11:7070"
      peer_listen = "172.30.70.11:7170"
      admin_token_file = "/run/secrets/admin-token"
      [http_calls]
      require_secret_list = true
      [[peers]]
      id = 1
      peer_addr = "172.30.70.11:7170"
      api_url = "http://172.30.70.11:7070"
      [[peers]]
      id = 2
      peer_addr = "172.30.70.12:7170"
      api_url = "http://172.30.70.12:7070"
      [[peers]]
      id = 3
      peer_addr = "172.30.70.13:7170"
      api_url = "http://172.30.70.13:7070"
  node-2:
    content: |
      node_id = 2
      data_dir = "/data"
      listen = "172.30.70.12:7070"
      peer_listen = "172.30.70.12:7170"
      admin_token_file = "/run/secrets/admin-token"
      [http_calls]
      require_secret_list = true
      [[peers]]
      id = 1
      peer_addr = "172.30.70.11:7170"
      api_url = "http://172.30.70.11:7070"
      [[peers]]
      id = 2
      peer_addr = "172.30.70.12:7170"
      api_url = "http://172.30.70.12:7070"
      [[peers]]
      id = 3
      peer_addr = "172.30.70.13:7170"
      api_url = "http://172.30.70.13:7070"
  node-3:
    content: |
      node_id = 3
      data_dir = "/data"
      listen = "172.30.70.13:7070"
      peer_listen = "172.30.70.13:7170"
      admin_token_file = "/run/secrets/admin-token"
      [http_calls]
      require_secret_list = true
      [[peers]]
      id = 1
      peer_addr = "172.30.70.11:7170"
      api_url = "http://172.30.70.11:7070"
      [[peers]]
      id = 2
      peer_addr = "172.30.70.12:7170"
      api_url = "http://172.30.70.12:7070"
      [[peers]]
      id = 3
      peer_addr = "172.30.70.13:7170"
      api_url = "http://172.30.70.13:7070"
