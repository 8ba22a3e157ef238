# A cluster of three nodes on one Docker host. From the repository root:
#
#   make image
#   docker compose -f terraform/compose/compose.yaml up --wait
#
# IMAGE selects another image, and BIND another host address for the published ports.
name: kai

x-node: &node
  image: ${IMAGE:-kai:dev}
  environment:
    KAI_DISCOVERY: static:kai-1:11213,kai-2:11213,kai-3:11213
    KAI_BOOTSTRAP_EXPECT: "3"
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  restart: unless-stopped
  stop_grace_period: 6m # must exceed KAI_DRAIN_TIMEOUT

services:
  kai-1:
    <<: *node
    ports: ["${BIND:-127.0.0.1}:11211:11211", "${BIND:-127.0.0.1}:11214:11214"]
    volumes: ["data-1:/data"]
  kai-2:
    <<: *node
    ports: ["${BIND:-127.0.0.1}:11221:11211", "${BIND:-127.0.0.1}:11224:11214"]
    volumes: ["data-2:/data"]
  kai-3:
    <<: *node
    ports: ["${BIND:-127.0.0.1}:11231:11211", "${BIND:-127.0.0.1}:11234:11214"]
    volumes: ["data-3:/data"]

volumes:
  data-1:
  data-2:
  data-3:
