# The ways in which Helm charts for RocketMQ start servers.
apiVersion: v1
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
apiVersion: v1
kind: Service
metadata: { name: names, labels: { part: names } }
spec: { clusterIP: None, selector: { part: names } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: names, labels: { part: names } }
spec:
  serviceName: names
  podManagementPolicy: Parallel
  selector: { matchLabels: { part: names } }
  replicas: 2
  template:
    metadata: { labels: { part: names } }
    spec:
      containers:
        - name: main
          image: apache/rocketmq
          command: [sh, mqnamesrv]
          ports: [{ name: main, containerPort: 9876 }]
          readinessProbe: { tcpSocket: { port: main }, periodSeconds: 2 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: by-file }
spec:
  selector: { matchLabels: { part: by-file } }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 2Gi } } }
  template:
    metadata: { labels: { part: by-file } }
    spec:
      securityContext: { fsGroup: 3000 }
      containers:
        - name: main
          image: apache/rocketmq
          command: [/bin/sh, -c, ./mqbroker -c /files/$(POD)]
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: NAMESRV_ADDR, value: "names:9876" }
          readinessProbe: { httpGet: { port: 10914, path: /ready }, periodSeconds: 2 }
          volumeMounts: [{ name: files, mountPath: /files }, { name: data, mountPath: /home/rocketmq/store }]
      volumes: [{ name: files, configMap: { name: files } }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: by-script }
spec:
  selector: { matchLabels: { part: by-script } }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 2Gi } } }
  template:
    metadata: { labels: { part: by-script } }
    spec:
      securityContext: { fsGroup: 3000 }
      # The script does not pass signals on to the broker.
      terminationGracePeriodSeconds: 1
      containers:
        - name: main
          image: apache/rocketmq
          command: [bash, /start]
          volumeMounts:
            - { name: files, mountPath: /start, subPath: start }
            - { name: data, mountPath: /home/rocketmq/store, subPath: store }
      volumes: [{ name: files, configMap: { name: files } }]
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: front }
spec:
  selector: { matchLabels: { part: front } }
  template:
    metadata: { labels: { part: front } }
    spec:
      containers:
        - name: main
          image: apache/rocketmq
          args: [./mqproxy, -pc, /files/proxy.json]
          readinessProbe: { tcpSocket: { port: 8081 }, periodSeconds: 2 }
          volumeMounts: [{ name: files, mountPath: /files }]
      volumes: [{ name: files, configMap: { name: files } }]
