# Alert rules for Prometheus. The names of your jobs must begin with "skua".
groups:
  - name: skua
    rules:
      - alert: SkuaDown
        expr: "up{job=~\"skua.*\"} == 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Its HTTP port does not answer. Check whether the process runs."
      - alert: SkuaStoreFailed
        expr: "skua_storage_failed == 1"
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node_id }} refuses messages until you restart it"
          description: "Its disk had an error. The log names the file and the cause."
      - alert: SkuaLogDamaged
        expr: "skua_storage_damaged > 0"
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node_id }} cannot heal its commit log"
          description: "Start the other brokers of this name, and check the disk."
      - alert: SkuaDiskFull
        expr: "skua_disk_full == 1"
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node_id }} refuses messages: its disk is full"
          description: "Add space, or reduce fileReservedTime."
      - alert: SkuaDiskFillsSoon
        expr: "skua_disk_full_in_seconds < 3600"
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.node_id }} will be full within an hour"
          description: "Add space, or reduce fileReservedTime."
      - alert: SkuaDiskFills
        expr: "skua_disk_full_in_seconds < 86400"
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.node_id }} will be full within a day"
          description: "Add space, or reduce fileReservedTime."
      - alert: SkuaDiskUsed
        expr: "skua_disk_used_ratio > 0.85"
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.node_id }} is {{ $value | humanizePercentage }} full"
          description: "At diskMaxUsedSpaceRatio the broker deletes old messages, also unread ones."
      - alert: SkuaNotRegistered
        expr: "skua_name_servers{registered=\"false\"} > 0"
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not registered at {{ $value }} name servers"
          description: "Clients of these name servers cannot find the broker."
      - alert: SkuaNoSlaveInSync
        expr: "skua_replication_slaves > 0 and on (cluster, node_id) skua_replication_slaves_in_sync == 0"
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No slave of {{ $labels.node_id }} is in sync"
          description: "If the master is lost now, messages are lost. See docs/help/slave-does-not-follow.md."
      - alert: SkuaReplicationLag
        expr: "skua_replication_lag_bytes > 67108864"
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The slave {{ $labels.slave }} is {{ $value | humanize1024 }}B behind {{ $labels.node_id }}"
          description: "Check the disk of the slave and the network."
      - alert: SkuaReplicationDiverged
        expr: "skua_replication_diverged > 0"
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "A slave of {{ $labels.node_id }} has other messages than its master"
          description: "It does not count as a copy. See docs/help/slave-does-not-follow.md."
      - alert: SkuaGroupLags
        expr: "sum by (cluster, consumer_group) (rocketmq_consumer_lag_messages) > 100000"
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.consumer_group }} has {{ $value }} unread messages"
          description: "Add consumers, or look for slow ones."
      - alert: SkuaGroupLate
        expr: "max by (cluster, consumer_group) (rocketmq_consumer_lag_latency) > 600000"
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.consumer_group }} is {{ $value }} ms late"
          description: "Its oldest unread message is older than ten minutes."
      - alert: SkuaGroupWithoutConsumer
        expr: "sum by (cluster, consumer_group) (rocketmq_consumer_lag_messages) > 0 unless on (cluster, consumer_group) sum by (cluster, consumer_group) (rocketmq_consumer_connections) > 0"
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Messages wait for {{ $labels.consumer_group }}, but no consumer is connected"
          description: "Start its consumers, or delete the group."
      - alert: SkuaSendsFail
        expr: "sum by (cluster, node_id) (rate(skua_sends_failed_total[5m])) > 0"
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Sends to {{ $labels.node_id }} fail"
          description: "The log of the broker names the cause."
      - alert: SkuaSendsSlow
        expr: "skua_send_latency_p99_milliseconds > 200"
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Sends to {{ $labels.node_id }} take {{ $value }} ms"
          description: "Check its disk, and its slaves if it waits for them."
      - alert: SkuaOverload
        expr: "rate(skua_overloads_total[5m]) > 0"
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} refuses requests: too many wait for the disk"
          description: "Check its disk."
      - alert: SkuaHandlerFailed
        expr: "increase(skua_handler_panics_total[10m]) > 0"
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: "A request failed inside {{ $labels.instance }}"
          description: "This is a bug in Skua. Please report it with the log."
      - alert: SkuaFileDescriptors
        expr: "process_open_fds / process_max_fds > 0.8 and on (instance) skua_build_info"
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has used {{ $value | humanizePercentage }} of its file descriptors"
          description: "Raise LimitNOFILE of its systemd unit."
      - alert: SkuaGroupWithoutLeader
        expr: "skua_raft_has_leader == 0"
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node_id }} knows no leader of its group"
          description: "Producers cannot send. See docs/help/no-leader.md and skua raft status."
      - alert: SkuaControllerWithoutLeader
        expr: "skua_controller_has_leader == 0"
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "Controller {{ $labels.address }} knows no leader"
          description: "More than half of the controllers must run and reach each other. See docs/run/controller.md."
      - alert: SkuaNoElectableReplica
        expr: "skua_controller_has_master == 0"
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.broker_set }} has no master"
          description: "Start a broker of the sync-state set. See docs/run/controller.md."
      - alert: SkuaMasterAlone
        expr: "skua_controller_in_sync_replicas == 1"
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Only the master of {{ $labels.broker_set }} is in sync"
          description: "No broker can replace this master. See docs/run/controller.md."
      - alert: SkuaGroupMemberLags
        expr: "skua_raft_lag_bytes > 268435456"
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A member of the group of {{ $labels.node_id }} is {{ $value | humanize1024 }}B behind"
          description: "If another member is lost now, the group may stop. See skua raft status."
