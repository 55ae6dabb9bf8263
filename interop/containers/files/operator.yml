# The variables and mounts of the pods that RocketMQ's operator makes, written as a compose file.
services:
  names:
    image: apacherocketmq/rocketmq-nameserver
  master:
    image: apacherocketmq/rocketmq-broker
    environment: &broker
      NAMESRV_ADDR: names:9876;
      BROKER_CLUSTER_NAME: shop
      BROKER_NAME: shop-0
      BROKER_ID: 0
      BROKER_MEM: -Xmx2g
      POD_IP: master
    volumes: ["./master:/root/store", "./broker.conf:/root/rocketmq/broker/conf/broker-common.conf:ro"]
    healthcheck:
      test: mqadmin getBrokerConfig -c shop | grep 'fileReservedTime.*13' && mqadmin clusterList | grep 'shop-0 *0 *master:'
  slave:
    image: apacherocketmq/rocketmq-broker
    environment: { <<: *broker, BROKER_ID: 1, POD_IP: slave }
    volumes: ["./slave:/root/store", "./broker.conf:/root/rocketmq/broker/conf/broker-common.conf:ro"]
    healthcheck:
      test: wget -qO- localhost:10914/metrics | grep '^skua_replication_connected.* 1'
  elects-0:
    image: apacherocketmq/rocketmq-controller
    environment:
      MY_POD_NAME: elects-0
      controllerDLegerGroup: ControllerGroup-elects
      controllerDLegerPeers: elects0-elects-0:9878
      controllerStorePath: /root/store
    volumes: ["./controller:/root/store"]
    healthcheck:
      test: mqadmin getControllerMetaData -a localhost:9878 | grep 'LeaderAddress.*elects-0'
