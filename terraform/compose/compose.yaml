# A cluster of three nodes on one Docker host. From the repository root:
#
#   make image
#   docker compose -f terraform/compose/compose.yaml up --wait
#
# IMAGE selects another image, and BIND another host address for the nodes' published ports. KAI_ADMIN_TOKEN, which
# the console needs, and KAI_ADMIN_READ_TOKEN reach the nodes if they are set.
#
# COMPOSE_PROFILES=monitoring adds Grafana (http://127.0.0.1:3000), Prometheus and Jaeger; see docs/monitoring.md.
name: kai

x-node: &node
  image: ${IMAGE:-kai:dev}
  environment:
    KAI_DISCOVERY: static:kai-1:11213,kai-2:11213,kai-3:11213
    KAI_BOOTSTRAP_EXPECT: "3"
    KAI_EXPIRATION:
    KAI_CLUSTER_SECRET_FILE: /secret/cluster
    KAI_CLUSTER_TLS_MODE:
    KAI_ADMIN_TOKEN:
    KAI_ADMIN_READ_TOKEN:
    # A profile cannot change another service, so the endpoint depends on the variable. Jaeger accepts no metrics.
    OTEL_EXPORTER_OTLP_TRACES_ENDPOINT: ${COMPOSE_PROFILES:+http://jaeger:4318/v1/traces}
    OTEL_TRACES_SAMPLER:
    OTEL_TRACES_SAMPLER_ARG:
  depends_on:
    secret: { condition: service_completed_successfully }
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  restart: unless-stopped
  stop_grace_period: 6m # must exceed KAI_DRAIN_TIMEOUT

# These services require no login, so their ports stay on loopback whatever BIND is.
x-monitoring: &monitoring
  profiles: [monitoring]
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  restart: unless-stopped

services:
  # Generates the cluster secret once. A new volume at /data belongs to the image's user.
  secret:
    image: ${IMAGE:-kai:dev}
    command: [keygen, --file, /data/cluster]
    volumes: ["secret:/data"]
    healthcheck: { disable: true }
    network_mode: none
    read_only: true
    cap_drop: [ALL]

  kai-1:
    <<: *node
    hostname: kai-1
    ports: ["${BIND:-127.0.0.1}:11211:11211", "${BIND:-127.0.0.1}:11214:11214"]
    volumes: ["data-1:/data", "secret:/secret:ro"]
  kai-2:
    <<: *node
    hostname: kai-2
    ports: ["${BIND:-127.0.0.1}:11221:11211", "${BIND:-127.0.0.1}:11224:11214"]
    volumes: ["data-2:/data", "secret:/secret:ro"]
  kai-3:
    <<: *node
    hostname: kai-3
    ports: ["${BIND:-127.0.0.1}:11231:11211", "${BIND:-127.0.0.1}:11234:11214"]
    volumes: ["data-3:/data", "secret:/secret:ro"]

  prometheus:
    <<: *monitoring
    image: prom/prometheus:v3.5.0
    entrypoint: [/bin/sh, /etc/kai/prometheus.sh]
    command:
      - --config.file=/etc/kai/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --enable-feature=exemplar-storage
    environment:
      KAI_ADMIN_READ_TOKEN:
      NODES_HAVE_ADMIN_TOKEN: ${KAI_ADMIN_TOKEN:+yes}
      NODES_EXPORT_TRACES: ${COMPOSE_PROFILES:+yes}
    healthcheck:
      test: [CMD, wget, -q, --spider, "http://127.0.0.1:9090/-/ready"]
      interval: 5s
      start_period: 1m
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./monitoring/prometheus.sh:/etc/kai/prometheus.sh:ro
      - ./monitoring/prometheus.yml:/etc/kai/prometheus.yml:ro
      - ../../telemetry/alerts/kai.rules.yml:/etc/kai/kai.rules.yml:ro
      - prometheus:/prometheus
  jaeger:
    <<: *monitoring
    image: jaegertracing/all-in-one:1.76.0
    command: [--memory.max-traces=20000]
    environment:
      OTEL_TRACES_SAMPLER: always_off # Jaeger would otherwise trace its own queries
    # The user interface, and OTLP over gRPC and HTTP for your application's spans.
    ports: ["127.0.0.1:16686:16686", "127.0.0.1:4317:4317", "127.0.0.1:4318:4318"]
  grafana:
    <<: *monitoring
    # Before upgrading, see telemetry/dashboards/DESIGN.md: some versions do not expand variables in Jaeger queries.
    image: grafana/grafana:11.5.10
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true" # as a viewer
      GF_AUTH_BASIC_ENABLED: "false"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/kai/dashboards/overview.json
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./monitoring/datasources.yml:/etc/grafana/provisioning/datasources/kai.yml:ro
      - ./monitoring/dashboards.yml:/etc/grafana/provisioning/dashboards/kai.yml:ro
      - ../../telemetry/dashboards:/etc/kai/dashboards:ro

volumes:
  data-1:
  data-2:
  data-3:
  secret:
  prometheus:
