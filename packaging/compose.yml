# A name server, a broker and the web console: docker compose -f compose.yml up --wait
#
#                                        name server       gRPC
#   clients in this file's network       namesrv:9876      broker:8081
#   clients on this machine              127.0.0.1:9876    127.0.0.1:8081
#
# The console is at http://127.0.0.1:8088/. For clients on other machines, set SKUA_HOST to this
# machine's IP address. Skua then serves everybody who reaches that address, because it has no users yet.
# This file needs Docker Compose 2.23.1 or newer.
name: skua

x-skua: &skua
  image: ${SKUA_IMAGE:-localhost/skua:0.3.0}
  restart: unless-stopped
  environment:
    NAMESRV_ADDR: namesrv:9876

services:
  namesrv:
    <<: *skua
    command: namesrv -c /etc/skua/namesrv.conf
    configs: [{ source: namesrv, target: /etc/skua/namesrv.conf }]
    volumes: ["namesrv:/home/rocketmq/data"]
    # Clients outside arrive at the second port, so they get the broker's externalAddr.
    ports: ["${SKUA_HOST:-127.0.0.1}:9876:9877"]

  broker:
    <<: *skua
    command: broker -c /etc/skua/broker.conf
    configs: [{ source: broker, target: /etc/skua/broker.conf }]
    volumes: ["broker:/home/rocketmq/store"]
    ports: ["${SKUA_HOST:-127.0.0.1}:10911:10911", "${SKUA_HOST:-127.0.0.1}:8081:8081"]
    depends_on: { namesrv: { condition: service_healthy } }
    stop_grace_period: 1m

  console:
    <<: *skua
    command: console
    ports: ["127.0.0.1:8088:8088"]
    depends_on: { namesrv: { condition: service_healthy } }

configs:
  namesrv:
    content: |
      externalListenPort=9877
      kvConfigPath=/home/rocketmq/data/kvConfig.json
  broker:
    content: |
      brokerName=broker-a
      brokerIP1=broker
      externalAddr=${SKUA_HOST:-127.0.0.1}:10911

volumes:
  namesrv:
  broker:
