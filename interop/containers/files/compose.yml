# Each service starts in another way that compose files for RocketMQ use.
services:
  names:
    image: apache/rocketmq:5.3.2
    container_name: first-names
    command: sh mqnamesrv
    healthcheck:
      test: [CMD, bash, -c, "echo >/dev/tcp/127.0.0.1/9876"]
  second-names:
    image: apache/rocketmq:5.3.2
    environment: [NODE_ROLE=nameserver]
  without-a-file:
    image: apache/rocketmq:5.3.2
    command: sh mqbroker
    environment: ["NAMESRV_ADDR=first-names:9876;second-names:9876"]
    volumes: ["plain:/home/rocketmq/store"]
    healthcheck:
      test: sh mqadmin clusterList | grep $$HOSTNAME && ! sh mqshutdown namesrv
  old-version:
    image: apache/rocketmq:4.9.4
    user: root
    command: sh mqbroker -n 'names:9876;second-names:9876' autoCreateTopicEnable=true -c ../conf/broker.conf
    environment:
      JAVA_OPT_EXT: -server -Xms512m -Xmx512m -Duser.home=/opt
    volumes:
      - ./broker.conf:/home/rocketmq/rocketmq-4.9.4/conf/broker.conf:ro
      - ./store:/opt/store
    healthcheck:
      test: ./mqadmin clusterList -n names:9876 | grep mounted
  with-grpc:
    image: apache/rocketmq:5.3.2
    command: broker --enable-proxy -pc ../conf/rmq-proxy.json -c ../conf/broker.conf
    environment: ["NAMESRV_ADDR=names:9876;second-names:9876"]
    volumes: ["grpc:/home/rocketmq/store"]
    healthcheck:
      test: bash -c '</dev/tcp/with-grpc/8081'
  front:
    image: apache/rocketmq:5.3.2
    command: sh mqproxy
    environment: ["NAMESRV_ADDR=names:9876"]
volumes: { plain: {}, grpc: {} }
