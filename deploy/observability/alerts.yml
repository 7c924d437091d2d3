# What somebody should look at. `critical`: clients are, or soon will be, without service or messages; `warning`: it can
# wait until the morning. alerts.test.yml shows each of them fire: promtool test rules alerts.test.yml
groups:
  - name: flockmq-nodes
    rules:
      - alert: FlockmqNodeDown
        expr: up{job="flockmq"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} does not answer'
          do: See its log. Its ranges go on while most of their replicas live; its clients connect to other nodes.
      - alert: FlockmqNodeNotReady
        expr: flockmq_node_ready == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} is up and cannot serve'
          do: GET /readyz there says which part is not ready, and why.
      - alert: FlockmqNodeDegraded
        expr: flockmq_node_degraded == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} is impaired, and no other node would serve its clients better'
          do: Run `flockmq status` on it. The reasons name the disk, the links, or the range and the nodes that it lacks.
      - alert: FlockmqQuorumLost
        expr: min(flockmq_cluster_ranges_without_quorum) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Ranges without a quorum: {{ $value }}'
          do: Restart the nodes that `flockmq status` names, with their data directories. Do not decommission them.
      - alert: FlockmqNoFailureTolerated
        # Clusters of one or two nodes never tolerate a failure.
        expr: max(flockmq_cluster_tolerated_node_failures) == 0 and on () max(sum by (instance) (flockmq_cluster_hosts{state!="left"})) >= 3
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: One more node failure can take a range down
          do: '`flockmq status` names the ranges. Bring back the missing node before you stop another one.'
      - alert: FlockmqClusterSplit
        expr: max(flockmq_cluster_hosts{state="alive"}) != min(flockmq_cluster_hosts{state="alive"})
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Nodes do not agree on who is there
          do: Compare `flockmq members` on several nodes, then the network between them (UDP and TCP of cluster.port).
      - alert: FlockmqNodeSlow
        expr: flockmq_event_loop_delay_seconds{quantile="0.99"} > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} is late by {{ $value | humanizeDuration }}'
          do: It has more to do than one core can. `flockmq rebalance` sends clients elsewhere; else add a node.
      - alert: FlockmqConnectionsShed
        expr: increase(flockmq_mqtt_shed_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} closed connections, since it held too much for them'
          do: Clients read slower than others publish. flockmq_tenant_held_bytes says whose.

  - name: flockmq-ranges
    rules:
      - alert: FlockmqRangeWithoutLeader
        expr: max by (range) (flockmq_range_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Nobody leads {{ $labels.range }}
          do: '`flockmq ranges explain {{ $labels.range }}` says why. Most of its replicas must live and hear each other.'
      - alert: FlockmqRangeHalted
        expr: flockmq_range_halted == 1
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} halted its replica of {{ $labels.range }}'
          do: It could not apply an entry, or found damage. /readyz there tells; `flockmq check` reads the folder of a stopped node.
      - alert: FlockmqReplicaSilent
        expr: flockmq_range_silent_replicas > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} replicas of {{ $labels.range }} are not heard'
          do: One more loss may cost its majority. `flockmq ranges` says where they are.
      - alert: FlockmqReplicaLags
        expr: max by (range, store) (flockmq_range_lag_entries) > 10000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A replica of {{ $labels.range }} lacks {{ $value }} entries
          do: Its node or disk is slower than the others, or the link to it is.

  - name: flockmq-disks
    rules:
      - alert: FlockmqDiskFull
        # A node takes no more messages below the greater of 1 GiB and 5 %, on a small disk below a quarter.
        expr: (flockmq_store_disk_free_bytes < 1.5 * 2 ^ 30 and flockmq_store_disk_free_bytes < 0.35 * flockmq_store_disk_bytes) or flockmq_store_disk_free_bytes < 0.08 * flockmq_store_disk_bytes
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left'
          do: Soon it takes nothing but deletes and acknowledgements. Make room, or let absent sessions expire.
      - alert: FlockmqDiskFills
        expr: predict_linear(flockmq_store_disk_free_bytes[6h], 3 * 86400) < 0 and flockmq_store_disk_free_bytes < 0.5 * flockmq_store_disk_bytes
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: The disk of {{ $labels.instance }} is full within three days
          do: flockmq_inbox_queued_bytes and flockmq_retain_bytes say what grows.
      - alert: FlockmqDiskSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(flockmq_store_sync_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a write
          do: Publishers with QoS 1 and 2 wait for it. Look for other users of the disk.

  - name: flockmq-clients
    rules:
      - alert: FlockmqPublishesRefused
        expr: rate(flockmq_dist_publishes_refused_total[5m]) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} refuses messages, as it does not know all their subscribers'
          do: It is cut off from those who lead the ranges of subscriptions. See `flockmq members` and `flockmq ranges`.
      - alert: FlockmqAnswersSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(flockmq_mqtt_answer_seconds_bucket[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Publishers at {{ $labels.instance }} wait {{ $value | humanizeDuration }} for an answer
          do: Compare the disks (flockmq_store_sync_seconds) and the load of ranges (flockmq_range_queued_commands).
      - alert: FlockmqMessagesDropped
        # Some losses are what clients asked for: QoS 0 while away, expired messages.
        expr: sum by (tenant, reason) (rate(flockmq_messages_dropped_total{reason!~"offline|expired|session-ended|not-authorized"}[5m])) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Tenant {{ $labels.tenant }} loses {{ $value | humanize }} messages a second: {{ $labels.reason }}'
          do: Events of type message.dropped name clients and topics.
      - alert: FlockmqLoginsRefused
        expr: >-
          sum by (instance) (rate(flockmq_mqtt_connections_refused_total[5m]))
          > 1 + sum by (instance) (rate(flockmq_mqtt_connections_opened_total[5m]))
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} refuses more clients than it accepts'
          do: The label `reason` of flockmq_mqtt_connections_refused_total says why.
      - alert: FlockmqPluginFails
        expr: flockmq_plugin_circuit_open == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The plugin {{ $labels.plugin }} of {{ $labels.instance }} fails, and is left alone
          do: See the log there. Without its auth plugin a node lets nobody in.
      - alert: FlockmqCertificateEnds
        expr: flockmq_certificate_expires_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: A certificate in {{ $labels.endpoint }}.tls.{{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          do: Replace the files; the node finds them by itself. Remove a retired CA from tls.ca.
      - alert: FlockmqCertificateReloadFailed
        # A check that falls between the writes of certificate and key fails once, and the next one succeeds.
        expr: >-
          increase(flockmq_certificate_reloads_total{result="failed"}[1h]) > 0
          unless ignoring (result) increase(flockmq_certificate_reloads_total{result="ok"}[1h]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The changed files of {{ $labels.endpoint }}.tls on {{ $labels.instance }} are unusable
          do: The log names the cause. The node uses the previous certificate, and would not start with these files.
      - alert: FlockmqTenantAtLimit
        expr: sum by (tenant, resource) (rate(flockmq_quota_exceeded_seconds_total[10m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Tenant {{ $labels.tenant }} is at its limit of {{ $labels.resource }} most of the time
          do: Raise the limit, or ask its owner.
