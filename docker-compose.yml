# Three KurrentDB nodes, a read-only replica, a mock EC2 (moto) and a worker. See compose/README.md.
#
# For evaluation only: there is no TLS or authentication. Ports are published only on the loopback interface.
name: esdb-rollout

x-ec2: &ec2
  AWS_ENDPOINT_URL_EC2: http://ec2:5000
  AWS_REGION: eu-west-1
  AWS_DEFAULT_REGION: eu-west-1
  # moto accepts any credentials.
  AWS_ACCESS_KEY_ID: moto
  AWS_SECRET_ACCESS_KEY: moto
  # No container runs on a real instance, so there is no metadata service.
  AWS_EC2_METADATA_DISABLED: "true"

x-node: &node
  image: docker.kurrent.io/kurrent-lts/kurrentdb:26.0.4
  # Runs the server only while the node's instance is running.
  # The published images name it kurrentd, and the vendor's public Dockerfile names it KurrentDB.
  entrypoint: [/follow-instance.sh, /opt/kurrentdb/kurrentd:/opt/kurrentdb/KurrentDB]
  restart: unless-stopped
  stop_grace_period: 30s
  depends_on:
    instances:
      condition: service_completed_successfully
  healthcheck:
    test: [CMD, curl, --fail, --silent, "http://localhost:2113/health/live"]
    interval: 5s
    timeout: 3s
    retries: 3
    start_period: 90s

x-server: &server
  <<: *ec2
  KURRENTDB_INSECURE: "true"
  KURRENTDB_CLUSTER_SIZE: "3"
  KURRENTDB_DISCOVER_VIA_DNS: "false"
  KURRENTDB_NODE_IP: 0.0.0.0
  KURRENTDB_REPLICATION_IP: 0.0.0.0
  KURRENTDB_GOSSIP_SEED: 172.30.240.11:2113,172.30.240.12:2113,172.30.240.13:2113

x-moto: &moto
  image: motoserver/moto:5.2.7
  environment:
    <<: *ec2
    PYTHONDONTWRITEBYTECODE: "1"

services:
  ec2:
    <<: *moto
    entrypoint: [python, /compose/ec2.py, -H, 0.0.0.0, -p, "5000"]
    volumes:
      - ./compose/ec2.py:/compose/ec2.py:ro
    # moto keeps instances only in memory. If they are lost, the worker changes nothing until `docker compose up` recreates them.
    restart: unless-stopped
    ports:
      - 127.0.0.1:5000:5000
    healthcheck:
      test: [CMD, python, -c, "import urllib.request; urllib.request.urlopen('http://localhost:5000/moto-api/', timeout=2)"]
      interval: 2s
      timeout: 3s
      retries: 30
    networks: [cluster]

  # Creates an instance with each node's address, then exits.
  instances:
    <<: *moto
    entrypoint:
      - python
      - /compose/seed.py
      - 172.30.240.0/24
      - m6i.large
      - esdb-1=172.30.240.11
      - esdb-2=172.30.240.12
      - esdb-3=172.30.240.13
      - esdb-4=172.30.240.14
    volumes:
      - ./compose/seed.py:/compose/seed.py:ro
    depends_on:
      ec2:
        condition: service_healthy
    networks: [cluster]

  esdb-1:
    <<: *node
    environment:
      <<: *server
      INSTANCE_NAME: esdb-1
      KURRENTDB_NODE_HOST_ADVERTISE_AS: 172.30.240.11
      KURRENTDB_REPLICATION_HOST_ADVERTISE_AS: 172.30.240.11
      KURRENTDB_GOSSIP_SEED: 172.30.240.12:2113,172.30.240.13:2113
    volumes:
      - ./compose/follow-instance.sh:/follow-instance.sh:ro
      - esdb-1:/var/lib/kurrentdb
    ports:
      - 127.0.0.1:2111:2113
    networks:
      cluster:
        ipv4_address: 172.30.240.11

  esdb-2:
    <<: *node
    environment:
      <<: *server
      INSTANCE_NAME: esdb-2
      KURRENTDB_NODE_HOST_ADVERTISE_AS: 172.30.240.12
      KURRENTDB_REPLICATION_HOST_ADVERTISE_AS: 172.30.240.12
      KURRENTDB_GOSSIP_SEED: 172.30.240.11:2113,172.30.240.13:2113
    volumes:
      - ./compose/follow-instance.sh:/follow-instance.sh:ro
      - esdb-2:/var/lib/kurrentdb
    ports:
      - 127.0.0.1:2112:2113
    networks:
      cluster:
        ipv4_address: 172.30.240.12

  esdb-3:
    <<: *node
    environment:
      <<: *server
      INSTANCE_NAME: esdb-3
      KURRENTDB_NODE_HOST_ADVERTISE_AS: 172.30.240.13
      KURRENTDB_REPLICATION_HOST_ADVERTISE_AS: 172.30.240.13
      KURRENTDB_GOSSIP_SEED: 172.30.240.11:2113,172.30.240.12:2113
    volumes:
      - ./compose/follow-instance.sh:/follow-instance.sh:ro
      - esdb-3:/var/lib/kurrentdb
    ports:
      - 127.0.0.1:2113:2113
    networks:
      cluster:
        ipv4_address: 172.30.240.13

  esdb-4:
    <<: *node
    environment:
      <<: *server
      INSTANCE_NAME: esdb-4
      KURRENTDB_READ_ONLY_REPLICA: "true"
      KURRENTDB_NODE_HOST_ADVERTISE_AS: 172.30.240.14
      KURRENTDB_REPLICATION_HOST_ADVERTISE_AS: 172.30.240.14
    volumes:
      - ./compose/follow-instance.sh:/follow-instance.sh:ro
      - esdb-4:/var/lib/kurrentdb
    ports:
      - 127.0.0.1:2114:2113
    networks:
      cluster:
        ipv4_address: 172.30.240.14

  # Sets the checkpoint after which workers process requests. Idempotent.
  init:
    image: esdb-rollout
    build: .
    command: [init]
    environment: &client
      ESDB_ROLLOUT_CONFIG: /etc/esdb-rollout.toml
    volumes:
      - &configuration ./compose/esdb-rollout.toml:/etc/esdb-rollout.toml:ro
    # Writes fail until the nodes have started and elected a leader.
    restart: on-failure:10
    # Waiting for the nodes' health would keep the worker from starting while an update has stopped one of them.
    depends_on:
      esdb-1: {condition: service_started}
      esdb-2: {condition: service_started}
      esdb-3: {condition: service_started}
      esdb-4: {condition: service_started}
    networks: [cluster]

  worker:
    image: esdb-rollout
    # `init` builds it.
    pull_policy: never
    command: [worker, --name, w1, --listen, "0.0.0.0:2120", --tokens, /etc/tokens]
    environment:
      <<: [*client, *ec2]
    volumes:
      - *configuration
      - ./compose/tokens:/etc/tokens:ro
    ports:
      - 127.0.0.1:2120:2120
    restart: unless-stopped
    # On SIGTERM the worker first returns its current node to service.
    stop_grace_period: 45m
    read_only: true
    cap_drop: [ALL]
    security_opt: [no-new-privileges:true]
    depends_on:
      init:
        condition: service_completed_successfully
    healthcheck:
      # Checks that the event store responds with this configuration. A worker that exits is restarted regardless.
      test: [CMD, esdb-rollout, list, --limit, "1"]
      interval: 15s
      timeout: 10s
      retries: 4
      start_period: 10s
    networks: [cluster]

  # Runs one command: docker compose run --rm cli list
  # In the worker's service, `docker compose kill worker` would end that command too.
  cli:
    image: esdb-rollout
    pull_policy: never
    profiles: [cli]
    # Process 1 would ignore Ctrl-C.
    init: true
    environment:
      <<: [*client, *ec2]
      USER: ${USER:-demo}
    volumes:
      - *configuration
    networks: [cluster]

networks:
  cluster:
    ipam:
      config:
        - subnet: 172.30.240.0/24

volumes:
  esdb-1:
  esdb-2:
  esdb-3:
  esdb-4:
