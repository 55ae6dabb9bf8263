# The ways in which Helm charts for RocketMQ start servers. Fields that only Kubernetes needs are left out.
kind: ConfigMap
metadata: { name: files }
data:
  by-file-0: |
    brokerClusterName=shop
    flushDiskType=SYNC_FLUSH
    fetchNameSrvAddrByDnsLookup=true
    enablePopBufferMerge=true
    aKeyOfSomeFork=true
  proxy.json: '{ "rocketMQClusterName": "shop", "namesrvAddr": "names:9876", "aKeyOfSomeFork": true }'
  start: |
    set -e
    java -version
    keys=("brokerClusterName = shop" "brokerName = group-${HOSTNAME##*-}")
    printf '%s\n' "${keys[@]}" >~/made.conf
    java -Xmx1g '-Drocketmq.namesrv.addr=names-0.names:9876;names-1.names:9876' -cp "$ROCKETMQ_HOME/lib/*" \
      org.apache.rocketmq.broker.BrokerStartup -c ~/made.conf
---
kind: Service
metadata: { name: names }
spec: { clusterIP: None, selector: { part: names } }
---
kind: StatefulSet
metadata: { name: names }
spec:
  replicas: 2
  template:
    metadata: { labels: { part: names } }
    spec:
      containers:
        - image: apache/rocketmq
          command: [sh, mqnamesrv]
          ports: [{ name: main, containerPort: 9876 }]
          readinessProbe: { tcpSocket: { port: main } }
---
kind: StatefulSet
metadata: { name: by-file }
spec:
  template:
    spec:
      containers:
        - image: apache/rocketmq
          command: [/bin/sh, -c, ./mqbroker -c /files/$(POD)]
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: NAMESRV_ADDR, value: "names:9876" }
          readinessProbe: { httpGet: { port: 10914, path: /ready } }
          volumeMounts: [{ name: files, mountPath: /files }, { name: data, mountPath: /home/rocketmq/store }]
      volumes: [{ name: files, configMap: { name: files } }]
---
kind: StatefulSet
metadata: { name: by-script }
spec:
  template:
    spec:
      containers:
        - image: apache/rocketmq
          command: [bash, /start]
          volumeMounts:
            - { name: files, mountPath: /start, subPath: start }
            - { name: data, mountPath: /home/rocketmq/store, subPath: store }
      volumes: [{ name: files, configMap: { name: files } }]
---
kind: Deployment
metadata: { name: front }
spec:
  template:
    spec:
      containers:
        - image: apache/rocketmq
          args: [./mqproxy, -pc, /files/proxy.json]
          readinessProbe: { tcpSocket: { port: 8081 } }
          volumeMounts: [{ name: files, mountPath: /files }]
      volumes: [{ name: files, configMap: { name: files } }]
