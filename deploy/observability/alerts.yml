# Prometheus alerts for FlockMQ. `critical` means that clients are losing service or messages, or soon will. `warning` can
# wait for working hours. To test that every alert fires: promtool test rules alerts.test.yml
groups:
  - name: flockmq-nodes
    rules:
      - alert: FlockmqNodeDown
        expr: up{job="flockmq"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} does not respond to scrapes'
          do: Check its log. Its ranges stay available while they have a quorum, and its clients can connect to other nodes.
      - alert: FlockmqNodeNotReady
        # A drain is planned, unless it has lasted an hour.
        expr: flockmq_node_ready == 0 unless (flockmq_node_draining == 1 unless flockmq_node_draining offset 1h == 1)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} is running but not ready'
          do: GET /readyz on that node lists the components that are not ready, and why.
      - alert: FlockmqNodeDegraded
        expr: flockmq_node_degraded == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} is degraded, and no other node would serve its clients better'
          do: Run `flockmq status` on it. The reasons name the affected disk, links, certificate, range or restore, and the missing nodes.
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
      - alert: FlockmqNoZoneFailureTolerated
        # A cluster in one zone is not meant to survive its failure.
        expr: max(flockmq_cluster_tolerated_zone_failures) == 0 and on () max(flockmq_cluster_zones) >= 2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The failure of one zone can take a range down
          do: '`flockmq status` names the ranges. Bring back the missing nodes, and spread the nodes evenly over three zones.'
      - alert: FlockmqClusterSplit
        expr: max(flockmq_cluster_hosts{state="alive"}) != min(flockmq_cluster_hosts{state="alive"})
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Nodes disagree about which nodes are alive
          do: Compare `flockmq members` on several nodes, then check the network between them (UDP and TCP on cluster.port).
      - alert: FlockmqNodeDemoted
        # Every node reports it, because the slow node may not respond to scrapes. A demotion has already lasted seconds.
        expr: max by (node, cause) (flockmq_cluster_slow_node) > 0
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.node }} is demoted, cause: {{ $labels.cause }}'
          do: '`flockmq status` compares it with its peers. Check its CPU limit, network or disk. It returns by itself.'
      - alert: FlockmqSettingsDiffer
        # Settings differ during every rolling restart that changes one. Every node reports the same number.
        expr: max(flockmq_cluster_settings_differing) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: 'Settings that differ between nodes: {{ $value }}'
          do: '`flockmq status` names the keys, the values and the nodes. Correct the files, and reload or restart those nodes.'
      - alert: FlockmqNodeSlow
        expr: flockmq_event_loop_delay_seconds{quantile="0.99"} > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The p99 event loop delay of {{ $labels.instance }} is {{ $value | humanizeDuration }}
          do: The node has more work than one core can handle. Move clients with `flockmq rebalance`, or add a node.
      - alert: FlockmqNodeOverloaded
        expr: flockmq_mqtt_overloaded > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: Clients connect to {{ $labels.instance }}, or vanish from it, faster than it can handle them
          do: The node recovers by itself. If flockmq_mqtt_admission_waiting does not fall, look for clients that reconnect in a loop, or add nodes.
      - alert: FlockmqConnectionsShed
        expr: increase(flockmq_mqtt_shed_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} closed connections because their buffers used too much memory'
          do: Subscribers are reading more slowly than messages are published. flockmq_tenant_held_bytes shows which tenant.

  - name: flockmq-ranges
    rules:
      - alert: FlockmqRangeWithoutLeader
        expr: max by (range) (flockmq_range_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Range {{ $labels.range }} has no leader
          do: Run `flockmq ranges explain {{ $labels.range }}`. A majority of its voters must be running and able to reach each other.
      - alert: FlockmqRangeHalted
        expr: flockmq_range_halted == 1
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} halted its replica of {{ $labels.range }}'
          do: The replica failed to apply an entry or found corruption. See /readyz on that node, or stop it and run `flockmq check`.
      - alert: FlockmqDamageFound
        expr: time() - (flockmq_damage_last_found_timestamp_seconds > 0) < 86400
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} found damage in its data directory in the last 24 hours'
          do: Run `flockmq status` on that node, which shows the damage and the state of the repair. Check the disk.
      - alert: FlockmqDamageUnrepaired
        expr: flockmq_damage_unrepaired == 1
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} has damage that is not repaired'
          do: Run `flockmq status` on that node, which shows what the repair waits for. Take a backup.
      - alert: FlockmqReplicaSilent
        expr: flockmq_range_silent_replicas > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} replicas of {{ $labels.range }} do not respond to their leader'
          do: Another failure may cost the range its quorum. `flockmq ranges` shows the nodes of those replicas.
      - alert: FlockmqReplicaLags
        expr: max by (range, store) (flockmq_range_lag_entries) > 10000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A replica of {{ $labels.range }} is {{ $value }} entries behind its leader
          do: Check the load, the disk and the network link of the replica's node.

  - name: flockmq-disks
    rules:
      - alert: FlockmqDiskFull
        # A node rejects writes below 1 GiB or 5 % of free space, whichever is greater (at most a quarter of the disk),
        # or when a compaction would no longer fit.
        expr: (flockmq_store_disk_free_bytes < 1.5 * 2 ^ 30 and flockmq_store_disk_free_bytes < 0.35 * flockmq_store_disk_bytes) or flockmq_store_disk_free_bytes < 0.08 * flockmq_store_disk_bytes or flockmq_store_disk_free_bytes < 1.5 * flockmq_store_disk_headroom_bytes
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left'
          do: The node will soon reject all writes except deletes and acknowledgements. Free disk space, or expire offline sessions.
      - alert: FlockmqDiskFills
        expr: flockmq_store_space_short_in_seconds < 7 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: Disk space on {{ $labels.instance }} will be short in {{ $value | humanizeDuration }}
          do: The largest queues and streams will then refuse publishers. `flockmq status` names the largest queues. Drain or end them, or enlarge the disk.
      - alert: FlockmqSpaceShort
        expr: min by (tenant) (flockmq_store_space_ceiling_bytes) >= 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Disk space is short, so the largest queues and streams of tenant {{ $labels.tenant }} refuse publishers
          do: '`flockmq status` names the largest one, and the command that ends it. Or enlarge the disk.'
      - alert: FlockmqDiskSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(flockmq_store_sync_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The p99 disk sync time of {{ $labels.instance }} is {{ $value | humanizeDuration }}
          do: QoS 1 and 2 publishes wait for these syncs. Look for other processes that use the disk.
      - alert: FlockmqBackupMissing
        # Only `flockmq backup --keep` records an attempt, so a single backup by hand raises no alert.
        expr: max(flockmq_backup_last_attempt_timestamp_seconds) unless on () time() - max(flockmq_backup_last_success_timestamp_seconds) < 26 * 3600
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: No scheduled backup has succeeded in the last 26 hours
          do: Read the log of the CronJob or of flockmq-backup.service. `flockmq status` shows the age of the last good backup.

  - name: flockmq-clients
    rules:
      - alert: FlockmqPublishesRefused
        expr: rate(flockmq_dist_publishes_refused_total[5m]) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} rejects publishes because its route table may be out of date'
          do: The node cannot reach the leaders of the dist ranges. Check `flockmq members` and `flockmq ranges`.
      - alert: FlockmqAnswersSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(flockmq_mqtt_answer_seconds_bucket[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The p99 publish acknowledgement latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}
          do: Check disk latency (flockmq_store_sync_seconds) and range load (flockmq_range_queued_commands).
      - alert: FlockmqMessagesDropped
        # Expected drops are excluded, such as expired messages, QoS 0 messages for offline clients, and what message rules discard.
        expr: sum by (tenant, reason) (rate(flockmq_messages_dropped_total{reason!~"offline|expired|session-ended|not-authorized|loop|no-rule|rule-refused|rule-dropped"}[5m])) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Tenant {{ $labels.tenant }} is dropping {{ $value | humanize }} messages per second: {{ $labels.reason }}'
          do: The message.dropped events name the affected clients and topics.
      - alert: FlockmqQueueFilling
        expr: >-
          max by (tenant, kind, queue) (flockmq_queue_fill_ratio > 0.8
          or (flockmq_queue_fill_ratio > 0.2 and predict_linear(flockmq_queue_fill_ratio[2m], 600) > 1))
        labels: { severity: critical }
        annotations:
          summary: Queue {{ $labels.queue }} of tenant {{ $labels.tenant }} is {{ $value | humanizePercentage }} full
          do: Run `flockmq queues show`. Start or add consumers, delete a message that crashes them, or raise the limit.
      - alert: FlockmqQueueOverflowed
        # The part with `unless` covers a series whose first sample is above 0, which increase() misses.
        expr: >-
          sum by (tenant) (
          (flockmq_messages_dropped_total{reason="queue-full"} > 0 unless last_over_time(flockmq_messages_dropped_total{reason="queue-full"}[1h] offset 10m))
          or increase(flockmq_messages_dropped_total{reason="queue-full"}[10m])) > 0
        labels: { severity: critical }
        annotations:
          summary: Full queues of tenant {{ $labels.tenant }} dropped about {{ $value | humanize }} messages
          do: '`flockmq queues --sort dropped` and the log name the clients and groups.'
      - alert: FlockmqQueueRefusing
        # The queue of a slow consumer alternates between refusing and accepting.
        expr: max by (tenant, kind, queue) (max_over_time(flockmq_queue_refusing[2m])) == 1
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: Queue {{ $labels.queue }} of tenant {{ $labels.tenant }} is full and refuses publishers
          do: Other subscribers of its topics are affected too. Start or add consumers, raise the limit, or purge the queue.
      - alert: FlockmqQueueStuck
        expr: max by (tenant, kind, queue) (flockmq_queue_stuck) == 1
        for: 4m
        labels: { severity: critical }
        annotations:
          summary: Messages wait in queue {{ $labels.queue }} of tenant {{ $labels.tenant }}, and no consumer acknowledges any
          do: Run `flockmq queues show`. Start its consumers, restart those that hang, or delete a message that crashes them.
      - alert: FlockmqQueueLagging
        # Offline sessions are excluded, because devices sleep.
        expr: >-
          max by (tenant, kind, queue) (flockmq_queue_oldest_message_age_seconds > 600
          unless flockmq_queue_consumers{kind="session"} == 0)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The oldest message in queue {{ $labels.queue }} of tenant {{ $labels.tenant }} has waited {{ $value | humanizeDuration }}
          do: Run `flockmq queues show`. Add consumers, or restart one that holds messages without acknowledging them.
      - alert: FlockmqBacklogGrowing
        # The wait covers the restart of a busy back end.
        expr: max by (tenant, queue) (flockmq_queue_growing) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Session {{ $labels.queue }} of tenant {{ $labels.tenant }} is offline, and its large backlog grows
          do: Start its client. If nobody needs the messages, run `flockmq sessions end`, before they fill the disk.
      - alert: FlockmqBacklogExpiring
        expr: max by (tenant, queue) (flockmq_queue_expiring_messages) > 0
        labels: { severity: warning }
        annotations:
          summary: Session {{ $labels.queue }} of tenant {{ $labels.tenant }} will soon expire, with {{ $value }} queued messages
          do: Start its client. `flockmq queues show` has the time that is left.
      - alert: FlockmqGroupEnded
        expr: sum by (tenant, queue) (flockmq_queue_abandoned_messages) > 0
        labels: { severity: critical }
        annotations:
          summary: Group {{ $labels.queue }} of tenant {{ $labels.tenant }} ended and lost {{ $value }} queued messages
          do: Its last member unsubscribed, expired or connected with Clean Start. Declare it with `flockmq groups create`.
      - alert: FlockmqGroupDeadLetters
        expr: max by (tenant, queue) (flockmq_queue_dead_letters{kind="group"}) > 0
        labels: { severity: warning }
        annotations:
          summary: 'Dead letters in group {{ $labels.queue }} of tenant {{ $labels.tenant }}: {{ $value }}'
          do: Run `flockmq groups dead-letters list`. Fix the worker and retry them, or delete them.
      - alert: FlockmqDeadLetters
        expr: max by (tenant, queue) (flockmq_queue_dead_letters{kind!="group"}) > 0
        labels: { severity: warning }
        annotations:
          summary: 'Dead letters of {{ $labels.queue }} of tenant {{ $labels.tenant }}: {{ $value }}'
          do: List them with the `dead-letters` command of `flockmq connectors`, `rules` or `delayed`. Fix the cause and retry them, or delete them.
      - alert: FlockmqLoginsRefused
        expr: >-
          sum by (instance) (rate(flockmq_mqtt_connections_refused_total[5m]))
          > 1 + sum by (instance) (rate(flockmq_mqtt_connections_opened_total[5m]))
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} rejects more connections than it accepts'
          do: Check the `reason` label of flockmq_mqtt_connections_refused_total.
      - alert: FlockmqPluginFails
        expr: flockmq_plugin_circuit_open == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Plugin {{ $labels.plugin }} on {{ $labels.instance }} keeps failing and its circuit breaker is open
          do: Check the node's log. While the auth plugin is failing, the node rejects all new clients.
      - alert: FlockmqCertificateEnds
        # A short-lived certificate always ends within 14 days, but degrades its node only if the renewal is late.
        expr: flockmq_certificate_expires_timestamp_seconds - time() < 14 * 86400 and on (instance) flockmq_node_degraded == 1
        labels: { severity: warning }
        annotations:
          summary: A certificate in {{ $labels.endpoint }}.tls.{{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          do: Replace the files, and the node reloads them automatically. Remove a retired CA from tls.ca.
      - alert: FlockmqCertificateReloadFailed
        # A check that falls between the writes of certificate and key fails once, and the next one succeeds.
        # A restart resets the count, and succeeds only with usable files.
        expr: >-
          increase(flockmq_certificate_reloads_total{result="failed"}[1h]) > 0
          and flockmq_certificate_reloads_total > 0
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
          summary: Tenant {{ $labels.tenant }} is at its {{ $labels.resource }} quota most of the time
          do: Raise the limit, or contact the tenant's owner.
      - alert: FlockmqConnectorDown
        # A partition that no node runs has no series, so the connected partitions are compared with the defined ones.
        expr: >-
          max by (tenant, connector) (flockmq_connector_partitions)
          unless max by (tenant, connector) (flockmq_connector_partitions) <= sum by (tenant, connector) (flockmq_connector_connected)
          unless max by (tenant, connector) (flockmq_connector_paused) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Connector {{ $labels.connector }} of tenant {{ $labels.tenant }} is not delivering
          do: '`flockmq connectors show` has the last error. Outbound messages are queued meanwhile.'
      - alert: FlockmqConnectorInboundRefused
        expr: max by (tenant, connector) (flockmq_connector_inbound_refused) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The external system refuses an inbound mapping of connector {{ $labels.connector }} of tenant {{ $labels.tenant }}
          do: '`flockmq connectors show` names the filter or topic. Allow it in the external system, or remove the mapping.'
      - alert: FlockmqConnectorStalled
        # The connection state is ignored, because the external system can stay connected and stop acknowledging.
        expr: >-
          max by (tenant, connector) (flockmq_connector_oldest_message_age_seconds) > 300
          unless max by (tenant, connector) (flockmq_connector_paused) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The oldest message of connector {{ $labels.connector }} of tenant {{ $labels.tenant }} has waited {{ $value | humanizeDuration }}
          do: Run `flockmq connectors show`. The external system is down, does not acknowledge, or is slower than the publishers.
      - alert: FlockmqConnectorBacklogFull
        expr: >-
          max by (tenant, connector) (flockmq_connector_backlog_messages)
          / max by (tenant, connector) (flockmq_connector_backlog_limit_messages) > 0.8
          or max by (tenant, connector) (flockmq_connector_backlog_bytes)
          / max by (tenant, connector) (flockmq_connector_backlog_limit_bytes) > 0.8
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The backlog of connector {{ $labels.connector }} of tenant {{ $labels.tenant }} is {{ $value | humanizePercentage }} full
          do: Resume the connector, repair the external system or raise its backlog limits. A full backlog blocks publishers or drops messages.
      - alert: FlockmqConnectorBacklogUnknown
        expr: max by (tenant, connector) (flockmq_connector_backlog_readable) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The backlog of connector {{ $labels.connector }} of tenant {{ $labels.tenant }} cannot be read
          do: Check the inbox ranges with `flockmq ranges`. Until then, the alerts on this backlog cannot fire.
      - alert: FlockmqConnectorDeadLetters
        expr: >-
          sum by (tenant, connector) (
          (flockmq_connector_dead_letters_total > 0 unless last_over_time(flockmq_connector_dead_letters_total[1h] offset 15m))
          or increase(flockmq_connector_dead_letters_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: Messages of connector {{ $labels.connector }} of tenant {{ $labels.tenant }} have become dead letters
          do: Run `flockmq connectors dead-letters list`. Fix the cause and retry them, or delete them.
      - alert: FlockmqStreamNotRecording
        expr: sum by (tenant, stream, reason) (rate(flockmq_stream_failed_total[2m])) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Stream {{ $labels.stream }} of tenant {{ $labels.tenant }} fails to record messages ({{ $labels.reason }})
          do: For `quota`, raise `streamBytesMax` or shorten the retention. Otherwise check the stream ranges with `flockmq ranges`.
      - alert: FlockmqStreamReaderMissed
        expr: >-
          sum by (tenant, stream) (
          (flockmq_stream_reader_missed_total > 0 unless last_over_time(flockmq_stream_reader_missed_total[1h] offset 15m))
          or increase(flockmq_stream_reader_missed_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: A reader of stream {{ $labels.stream }} of tenant {{ $labels.tenant }} fell behind the retention
          do: The log names the client. Speed it up, or lengthen the retention.
