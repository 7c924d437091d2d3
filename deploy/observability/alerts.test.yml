# promtool test rules alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a half-empty disk is full if a compaction will soon not fit
    interval: 1m
    input_series:
      - { series: 'flockmq_store_disk_bytes{instance="a"}', values: 100000000000x5 }
      - { series: 'flockmq_store_disk_free_bytes{instance="a"}', values: 55000000000x5 }
      - { series: 'flockmq_store_disk_headroom_bytes{instance="a"}', values: 40000000000x5 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="FlockmqDiskFull", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{}', value: 1 }]
  - name: a healthy cluster fires no alert
    interval: 1m
    input_series:
      - { series: 'up{job="flockmq", instance="a"}', values: 1x120 }
      - { series: 'flockmq_node_ready{instance="a"}', values: 1x120 }
      - { series: 'flockmq_node_degraded{instance="a"}', values: 0x120 }
      - { series: 'flockmq_cluster_ranges_without_quorum{instance="a"}', values: 0x120 }
      - { series: 'flockmq_cluster_tolerated_node_failures{instance="a"}', values: 0x120 }
      - { series: 'flockmq_cluster_hosts{instance="a", state="dead"}', values: 0x120 }
      - { series: 'flockmq_cluster_hosts{instance="a", state="alive"}', values: 2x120 }
      - { series: 'flockmq_cluster_hosts{instance="b", state="alive"}', values: 2x120 }
      - { series: 'flockmq_event_loop_delay_seconds{instance="a", quantile="0.99"}', values: 0.02x120 }
      - { series: 'flockmq_mqtt_shed_total{instance="a"}', values: 7x120 }
      - { series: 'flockmq_mqtt_overloaded{instance="a"}', values: 0x120 }
      - { series: 'flockmq_range_leader{instance="a", range="dist-1"}', values: 1x120 }
      - { series: 'flockmq_range_leader{instance="b", range="dist-1"}', values: 0x120 }
      - { series: 'flockmq_range_halted{instance="a", range="dist-1"}', values: 0x120 }
      - { series: 'flockmq_damage_unrepaired{instance="a"}', values: 0x120 }
      - { series: 'flockmq_damage_last_found_timestamp_seconds{instance="a"}', values: 0x120 }
      - { series: 'flockmq_range_silent_replicas{instance="a", range="dist-1"}', values: 0x120 }
      - { series: 'flockmq_range_lag_entries{instance="a", range="dist-1", store="b"}', values: 50x120 }
      - { series: 'flockmq_store_disk_bytes{instance="a"}', values: 100000000000x120 }
      - { series: 'flockmq_store_disk_free_bytes{instance="a"}', values: 90000000000-1000000x120 }
      - { series: 'flockmq_store_space_short_in_seconds{instance="a"}', values: 4800000-60x120 }
      - { series: 'flockmq_store_sync_seconds_bucket{instance="a", le="0.01"}', values: 0+600x120 }
      - { series: 'flockmq_store_sync_seconds_bucket{instance="a", le="+Inf"}', values: 0+600x120 }
      - { series: 'flockmq_dist_publishes_refused_total{instance="a"}', values: 3x120 }
      - { series: 'flockmq_mqtt_answer_seconds_bucket{instance="a", le="0.01"}', values: 0+600x120 }
      - { series: 'flockmq_mqtt_answer_seconds_bucket{instance="a", le="+Inf"}', values: 0+600x120 }
      - { series: 'flockmq_messages_dropped_total{instance="a", tenant="t", reason="offline"}', values: 0+600x120 }
      - { series: 'flockmq_mqtt_connections_refused_total{instance="a", reason="bad-credentials"}', values: 0+60x120 }
      - { series: 'flockmq_mqtt_connections_opened_total{instance="a"}', values: 0+600x120 }
      - { series: 'flockmq_plugin_circuit_open{instance="a", plugin="http"}', values: 0x120 }
      - { series: 'flockmq_certificate_expires_timestamp_seconds{instance="a", endpoint="rpc", file="cert"}', values: 7776000x120 }
      - { series: 'flockmq_certificate_reloads_total{instance="a", endpoint="rpc", result="failed"}', values: 0x90 1x30 }
      - { series: 'flockmq_certificate_reloads_total{instance="a", endpoint="rpc", result="ok"}', values: 0x91 1x29 }
      - { series: 'flockmq_quota_exceeded_seconds_total{instance="a", tenant="t", resource="connections"}', values: 0+6x120 }
      - { series: 'flockmq_connector_partitions{instance="a", tenant="t", connector="c", type="mqtt"}', values: 1x120 }
      - { series: 'flockmq_connector_paused{instance="a", tenant="t", connector="c"}', values: 0x120 }
      - { series: 'flockmq_connector_connected{instance="b", tenant="t", connector="c", partition="0"}', values: 1x120 }
      - { series: 'flockmq_connector_oldest_message_age_seconds{instance="a", tenant="t", connector="c", partition="0"}', values: 2x120 }
      - { series: 'flockmq_connector_backlog_messages{instance="a", tenant="t", connector="c", partition="0"}', values: 10x120 }
      - { series: 'flockmq_connector_backlog_limit_messages{instance="a", tenant="t", connector="c"}', values: 1000x120 }
      - { series: 'flockmq_connector_backlog_readable{instance="a", tenant="t", connector="c"}', values: 1x120 }
      - { series: 'flockmq_connector_dead_letters_total{instance="b", tenant="t", connector="c", partition="0"}', values: 3x120 }
      - { series: 'flockmq_connector_inbound_refused{instance="b", tenant="t", connector="c", partition="0"}', values: 0x120 }
      - { series: 'flockmq_stream_failed_total{instance="a", tenant="t", stream="s", reason="quota"}', values: 3x120 }
      - { series: 'flockmq_queue_refusing{instance="a", tenant="t", kind="group", queue="g"}', values: 0x120 }
      - { series: 'flockmq_queue_stuck{instance="a", tenant="t", kind="group", queue="g"}', values: 0x120 }
      - { series: 'flockmq_queue_oldest_message_age_seconds{instance="a", tenant="t", kind="group", queue="g"}', values: 5x120 }
      - { series: 'flockmq_queue_dead_letters{instance="a", tenant="t", kind="group", queue="g"}', values: 0x120 }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 2h, exp_samples: [] }

  - name: a connector that is connected but delivers nothing is stalled
    interval: 1m
    input_series:
      - { series: 'flockmq_connector_partitions{instance="a", tenant="t", connector="c", type="mqtt"}', values: 1x120 }
      - { series: 'flockmq_connector_paused{instance="a", tenant="t", connector="c"}', values: 0x120 }
      - { series: 'flockmq_connector_connected{instance="b", tenant="t", connector="c", partition="0"}', values: 1x120 }
      - { series: 'flockmq_connector_oldest_message_age_seconds{instance="a", tenant="t", connector="c", partition="0"}', values: 0+60x120 }
      - { series: 'flockmq_connector_backlog_messages{instance="a", tenant="t", connector="c", partition="0"}', values: 10x120 }
      - { series: 'flockmq_connector_backlog_limit_messages{instance="a", tenant="t", connector="c"}', values: 1000x120 }
      - { series: 'flockmq_connector_backlog_readable{instance="a", tenant="t", connector="c"}', values: 1x120 }
      - { series: 'flockmq_connector_dead_letters_total{instance="b", tenant="t", connector="c", partition="0"}', values: 0x120 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="FlockmqConnectorStalled"}', value: 1 }

  - name: a paused connector alerts only on its backlog
    interval: 1m
    input_series:
      - { series: 'flockmq_connector_partitions{instance="a", tenant="t", connector="c", type="mqtt"}', values: 1x120 }
      - { series: 'flockmq_connector_paused{instance="a", tenant="t", connector="c"}', values: 1x120 }
      - { series: 'flockmq_connector_oldest_message_age_seconds{instance="a", tenant="t", connector="c", partition="0"}', values: 0+60x120 }
      - { series: 'flockmq_connector_backlog_messages{instance="a", tenant="t", connector="c", partition="0"}', values: 900x120 }
      - { series: 'flockmq_connector_backlog_limit_messages{instance="a", tenant="t", connector="c"}', values: 1000x120 }
      - { series: 'flockmq_connector_backlog_readable{instance="a", tenant="t", connector="c"}', values: 1x120 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="FlockmqConnectorBacklogFull"}', value: 1 }

  - name: a connector with a partition that no node runs is down
    interval: 1m
    input_series:
      - { series: 'flockmq_connector_partitions{instance="a", tenant="t", connector="c", type="mqtt"}', values: 2x120 }
      - { series: 'flockmq_connector_paused{instance="a", tenant="t", connector="c"}', values: 0x120 }
      - { series: 'flockmq_connector_connected{instance="b", tenant="t", connector="c", partition="0"}', values: 1x120 }
      - { series: 'flockmq_connector_oldest_message_age_seconds{instance="a", tenant="t", connector="c", partition="0"}', values: 0x120 }
      - { series: 'flockmq_connector_backlog_messages{instance="a", tenant="t", connector="c", partition="0"}', values: 0x120 }
      - { series: 'flockmq_connector_backlog_limit_messages{instance="a", tenant="t", connector="c"}', values: 1000x120 }
      - { series: 'flockmq_connector_backlog_readable{instance="a", tenant="t", connector="c"}', values: 1x120 }
      - { series: 'flockmq_connector_dead_letters_total{instance="b", tenant="t", connector="c", partition="0"}', values: 0x120 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="FlockmqConnectorDown"}', value: 1 }

  - name: a backlog of large messages fills by its size
    interval: 1m
    input_series:
      - { series: 'flockmq_connector_backlog_bytes{instance="a", tenant="t", connector="c", partition="0"}', values: 900x120 }
      - { series: 'flockmq_connector_backlog_limit_bytes{instance="a", tenant="t", connector="c"}', values: 1000x120 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="FlockmqConnectorBacklogFull"}', value: 1 }

  - name: one burst of drops alerts for ten minutes, even if it is the first sample of its series
    interval: 1m
    input_series:
      - { series: 'flockmq_messages_dropped_total{instance="a", tenant="known", reason="queue-full"}', values: 0x19 5000x20 }
      - { series: 'flockmq_messages_dropped_total{instance="a", tenant="new", reason="queue-full"}', values: _x20 5000x20 }
      - { series: 'flockmq_messages_dropped_total{instance="a", tenant="earlier", reason="queue-full"}', values: 7x10 stale 7x30 }
      - { series: 'flockmq_messages_dropped_total{instance="a", tenant="none", reason="queue-full"}', values: 0x40 }
    promql_expr_test:
      - expr: count by (tenant) (ALERTS{alertname="FlockmqQueueOverflowed", alertstate="firing"})
        eval_time: 21m
        exp_samples: [{ labels: '{tenant="known"}', value: 1 }, { labels: '{tenant="new"}', value: 1 }]
      - expr: ALERTS
        eval_time: 32m
        exp_samples: []
  - name: a queue alerts once before it is full, also while two nodes report it
    interval: 1m
    input_series:
      - { series: 'flockmq_queue_fill_ratio{instance="a", tenant="t", kind="session", queue="growing"}', values: 0+0.1x3 }
      - { series: 'flockmq_queue_fill_ratio{instance="a", tenant="t", kind="session", queue="steady"}', values: 0.5x3 }
      - { series: 'flockmq_queue_fill_ratio{instance="a", tenant="t", kind="session", queue="draining"}', values: 0.7-0.1x3 }
      - { series: 'flockmq_queue_fill_ratio{instance="a", tenant="t", kind="session", queue="high"}', values: 0.85x3 }
      - { series: 'flockmq_queue_fill_ratio{instance="b", tenant="t", kind="session", queue="high"}', values: 0.85x3 }
    promql_expr_test:
      - expr: count by (queue) (ALERTS{alertname="FlockmqQueueFilling", alertstate="firing"})
        eval_time: 3m
        exp_samples: [{ labels: '{queue="growing"}', value: 1 }, { labels: '{queue="high"}', value: 1 }]
  - name: old messages alert for a group and a connected session, but not for a device that sleeps or has just woken
    interval: 1m
    input_series:
      - { series: 'flockmq_queue_oldest_message_age_seconds{instance="a", tenant="t", kind="group", queue="unserved"}', values: 3600+60x10 }
      - { series: 'flockmq_queue_consumers{instance="a", tenant="t", kind="group", queue="unserved"}', values: 0x10 }
      - { series: 'flockmq_queue_oldest_message_age_seconds{instance="a", tenant="t", kind="session", queue="slow"}', values: 3600+60x10 }
      - { series: 'flockmq_queue_consumers{instance="a", tenant="t", kind="session", queue="slow"}', values: 1x10 }
      - { series: 'flockmq_queue_oldest_message_age_seconds{instance="a", tenant="t", kind="session", queue="asleep"}', values: 3600+60x10 }
      - { series: 'flockmq_queue_consumers{instance="a", tenant="t", kind="session", queue="asleep"}', values: 0x10 }
      - { series: 'flockmq_queue_oldest_message_age_seconds{instance="a", tenant="t", kind="session", queue="woken"}', values: 3600+60x10 }
      - { series: 'flockmq_queue_consumers{instance="a", tenant="t", kind="session", queue="woken"}', values: 0x8 1 1 }
    promql_expr_test:
      - expr: count by (queue) (ALERTS{alertname="FlockmqQueueLagging", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{ labels: '{queue="unserved"}', value: 1 }, { labels: '{queue="slow"}', value: 1 }]
  - name: a queue alerts if it stays stuck through a change of leader, or refuses repeatedly
    interval: 1m
    input_series:
      - { series: 'flockmq_queue_stuck{instance="a", tenant="t", kind="group", queue="hung"}', values: 1 1 1 stale }
      - { series: 'flockmq_queue_stuck{instance="b", tenant="t", kind="group", queue="hung"}', values: _ _ _ 1 1 1 }
      - { series: 'flockmq_queue_stuck{instance="a", tenant="t", kind="group", queue="long-jobs"}', values: 1 1 0 1 1 1 }
      - { series: 'flockmq_queue_refusing{instance="a", tenant="t", kind="group", queue="slow"}', values: 1 0 1 0 1 0 }
      - { series: 'flockmq_queue_refusing{instance="a", tenant="t", kind="group", queue="burst"}', values: 0 0 0 1 0 0 }
    promql_expr_test:
      - expr: count by (queue) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{queue="hung"}', value: 1 }, { labels: '{queue="slow"}', value: 1 }]
  - name: a growing backlog alerts through a change of leader, but not during a restart of its client
    interval: 1m
    input_series:
      - { series: 'flockmq_queue_growing{instance="a", tenant="t", kind="session", queue="forgotten"}', values: 1 1 1 stale }
      - { series: 'flockmq_queue_growing{instance="b", tenant="t", kind="session", queue="forgotten"}', values: _ _ _ 1 1 1 }
      - { series: 'flockmq_queue_growing{instance="a", tenant="t", kind="session", queue="restarted"}', values: 0 0 1 1 1 1 }
    promql_expr_test:
      - expr: count by (queue) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: [{ labels: '{queue="forgotten"}', value: 1 }]
  - name: a group that ends with a backlog is named from its first sample, with the messages of all partitions
    interval: 1m
    input_series:
      - { series: 'flockmq_queue_abandoned_messages{instance="a", tenant="t", queue="$share/g/jobs"}', values: _ 30 30 stale }
      - { series: 'flockmq_queue_abandoned_messages{instance="b", tenant="t", queue="$share/g/jobs"}', values: _ 12 12 stale }
    alert_rule_test:
      - alertname: FlockmqGroupEnded
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, tenant: t, queue: $share/g/jobs }
            exp_annotations:
              summary: Group $share/g/jobs of tenant t ended and lost 42 queued messages
              do: Its last member unsubscribed, expired or connected with Clean Start. Declare it with `flockmq groups create`.
      - { alertname: FlockmqGroupEnded, eval_time: 3m, exp_alerts: [] }
  - name: a demoted node alerts once and immediately, with its name and the cause, until it returns
    interval: 1m
    input_series:
      - { series: 'flockmq_cluster_slow_node{instance="a", node="n3", cause="network"}', values: _ 1 2 stale }
      - { series: 'flockmq_cluster_slow_node{instance="b", node="n3", cause="network"}', values: _ 1 2 stale }
    alert_rule_test:
      - alertname: FlockmqNodeDemoted
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: warning, node: n3, cause: network }
            exp_annotations:
              summary: 'n3 is demoted, cause: network'
              do: '`flockmq status` compares it with its peers. Check its CPU limit, network or disk. It returns by itself.'
      - { alertname: FlockmqNodeDemoted, eval_time: 3m, exp_alerts: [] }
  - name: differing settings alert once, and not during a rolling restart
    interval: 1m
    input_series:
      - { series: 'flockmq_cluster_settings_differing{instance="a"}', values: 1x45 0x9 2x70 }
      - { series: 'flockmq_cluster_settings_differing{instance="b"}', values: 1x45 0x9 2x70 }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 45m, exp_samples: [] }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 120m
        exp_samples:
          - { labels: '{alertname="FlockmqSettingsDiffer"}', value: 1 }
  - name: a drain alerts only after an hour
    interval: 1m
    input_series:
      - { series: 'flockmq_node_ready{instance="a"}', values: 1x9 0x80 }
      - { series: 'flockmq_node_draining{instance="a"}', values: 0x9 1x80 }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 65m, exp_samples: [] }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 75m
        exp_samples: [{ labels: '{alertname="FlockmqNodeNotReady"}', value: 1 }]
  - name: a schedule alerts when its last good backup is old
    interval: 5m
    input_series:
      - { series: 'flockmq_backup_last_attempt_timestamp_seconds{instance="a"}', values: 0+300x350 }
      - { series: 'flockmq_backup_last_success_timestamp_seconds{instance="a"}', values: 0x350 }
    promql_expr_test:
      - { expr: 'ALERTS', eval_time: 25h, exp_samples: [] }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 28h
        exp_samples: [{ labels: '{alertname="FlockmqBackupMissing"}', value: 1 }]
  - name: each alert fires on its fault
    interval: 1m
    input_series:
      - { series: 'flockmq_cluster_tolerated_zone_failures{instance="a"}', values: 0x120 }
      - { series: 'flockmq_cluster_zones{instance="a"}', values: 3x120 }
      - { series: 'flockmq_cluster_settings_differing{instance="a"}', values: 1x120 }
      - { series: 'flockmq_cluster_slow_node{instance="a", node="n3", cause="cpu"}', values: 2x120 }
      - { series: 'flockmq_backup_last_attempt_timestamp_seconds{instance="a"}', values: 1x120 }
      - { series: 'up{job="flockmq", instance="a"}', values: 0x120 }
      - { series: 'flockmq_node_ready{instance="a"}', values: 0x120 }
      - { series: 'flockmq_node_degraded{instance="a"}', values: 1x120 }
      - { series: 'flockmq_cluster_ranges_without_quorum{instance="a"}', values: 1x120 }
      - { series: 'flockmq_cluster_tolerated_node_failures{instance="a"}', values: 0x120 }
      - { series: 'flockmq_cluster_hosts{instance="a", state="dead"}', values: 1x120 }
      - { series: 'flockmq_cluster_hosts{instance="a", state="alive"}', values: 2x120 }
      - { series: 'flockmq_cluster_hosts{instance="b", state="alive"}', values: 1x120 }
      - { series: 'flockmq_event_loop_delay_seconds{instance="a", quantile="0.99"}', values: 0.5x120 }
      - { series: 'flockmq_mqtt_shed_total{instance="a"}', values: 0+1x120 }
      - { series: 'flockmq_mqtt_overloaded{instance="a"}', values: 1x120 }
      - { series: 'flockmq_range_leader{instance="a", range="dist-1"}', values: 0x120 }
      - { series: 'flockmq_range_leader{instance="b", range="dist-1"}', values: 0x120 }
      - { series: 'flockmq_range_halted{instance="a", range="dist-1"}', values: 1x120 }
      - { series: 'flockmq_damage_unrepaired{instance="a"}', values: 1x120 }
      - { series: 'flockmq_damage_last_found_timestamp_seconds{instance="a"}', values: 1x120 }
      - { series: 'flockmq_range_silent_replicas{instance="a", range="dist-1"}', values: 1x120 }
      - { series: 'flockmq_range_lag_entries{instance="a", range="dist-1", store="b"}', values: 50000x120 }
      - { series: 'flockmq_store_disk_bytes{instance="a"}', values: 100000000000x120 }
      - { series: 'flockmq_store_disk_free_bytes{instance="a"}', values: 10000000000-50000000x120 }
      - { series: 'flockmq_store_space_short_in_seconds{instance="a"}', values: 400000-60x120 }
      - { series: 'flockmq_store_space_ceiling_bytes{instance="a", tenant="acme"}', values: 0x120 }
      - { series: 'flockmq_store_sync_seconds_bucket{instance="a", le="0.5"}', values: 0x120 }
      - { series: 'flockmq_store_sync_seconds_bucket{instance="a", le="1"}', values: 0+600x120 }
      - { series: 'flockmq_store_sync_seconds_bucket{instance="a", le="+Inf"}', values: 0+600x120 }
      - { series: 'flockmq_dist_publishes_refused_total{instance="a"}', values: 0+1x120 }
      - { series: 'flockmq_mqtt_answer_seconds_bucket{instance="a", le="1"}', values: 0x120 }
      - { series: 'flockmq_mqtt_answer_seconds_bucket{instance="a", le="5"}', values: 0+600x120 }
      - { series: 'flockmq_mqtt_answer_seconds_bucket{instance="a", le="+Inf"}', values: 0+600x120 }
      - { series: 'flockmq_messages_dropped_total{instance="a", tenant="t", reason="queue-full"}', values: 0+600x120 }
      - { series: 'flockmq_queue_fill_ratio{instance="a", tenant="t", kind="session", queue="q"}', values: 0.9x120 }
      - { series: 'flockmq_queue_refusing{instance="a", tenant="t", kind="group", queue="g"}', values: 1x120 }
      - { series: 'flockmq_queue_stuck{instance="a", tenant="t", kind="group", queue="g"}', values: 1x120 }
      - { series: 'flockmq_queue_oldest_message_age_seconds{instance="a", tenant="t", kind="group", queue="g"}', values: 0+60x120 }
      - { series: 'flockmq_queue_growing{instance="a", tenant="t", kind="session", queue="q"}', values: 1x120 }
      - { series: 'flockmq_queue_expiring_messages{instance="a", tenant="t", queue="q"}', values: 5x120 }
      - { series: 'flockmq_queue_abandoned_messages{instance="a", tenant="t", queue="g"}', values: 5x120 }
      - { series: 'flockmq_queue_dead_letters{instance="a", tenant="t", kind="group", queue="g"}', values: 1x120 }
      - { series: 'flockmq_queue_dead_letters{instance="a", tenant="t", kind="dead-letters", queue="$rule/r"}', values: 1x120 }
      - { series: 'flockmq_mqtt_connections_refused_total{instance="a", reason="bad-credentials"}', values: 0+600x120 }
      - { series: 'flockmq_mqtt_connections_opened_total{instance="a"}', values: 0+60x120 }
      - { series: 'flockmq_plugin_circuit_open{instance="a", plugin="http"}', values: 1x120 }
      - { series: 'flockmq_certificate_expires_timestamp_seconds{instance="a", endpoint="rpc", file="cert"}', values: 86400x120 }
      - { series: 'flockmq_certificate_reloads_total{instance="a", endpoint="rpc", result="failed"}', values: 0x90 1x30 }
      - { series: 'flockmq_certificate_reloads_total{instance="a", endpoint="rpc", result="ok"}', values: 0x120 }
      - { series: 'flockmq_quota_exceeded_seconds_total{instance="a", tenant="t", resource="connections"}', values: 0+60x120 }
      - { series: 'flockmq_connector_partitions{instance="a", tenant="t", connector="c", type="mqtt"}', values: 1x120 }
      - { series: 'flockmq_connector_paused{instance="a", tenant="t", connector="c"}', values: 0x120 }
      - { series: 'flockmq_connector_connected{instance="b", tenant="t", connector="c", partition="0"}', values: 0x120 }
      - { series: 'flockmq_connector_oldest_message_age_seconds{instance="a", tenant="t", connector="c", partition="0"}', values: 0+60x120 }
      - { series: 'flockmq_connector_backlog_messages{instance="a", tenant="t", connector="c", partition="0"}', values: 900x120 }
      - { series: 'flockmq_connector_backlog_limit_messages{instance="a", tenant="t", connector="c"}', values: 1000x120 }
      - { series: 'flockmq_connector_backlog_readable{instance="a", tenant="t", connector="c"}', values: 1x120 }
      - { series: 'flockmq_connector_dead_letters_total{instance="b", tenant="t", connector="c", partition="0"}', values: 0+1x120 }
      - { series: 'flockmq_stream_failed_total{instance="a", tenant="t", stream="s", reason="quota"}', values: 0+1x120 }
      - { series: 'flockmq_stream_reader_missed_total{instance="a", tenant="t", stream="s"}', values: 0+1x120 }
      - { series: 'flockmq_connector_backlog_readable{instance="a", tenant="t", connector="d"}', values: 0x120 }
      - { series: 'flockmq_connector_inbound_refused{instance="b", tenant="t", connector="d", partition="0"}', values: 1x120 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - { labels: '{alertname="FlockmqNodeDown"}', value: 1 }
          - { labels: '{alertname="FlockmqNodeNotReady"}', value: 1 }
          - { labels: '{alertname="FlockmqNodeDegraded"}', value: 1 }
          - { labels: '{alertname="FlockmqQuorumLost"}', value: 1 }
          - { labels: '{alertname="FlockmqNoFailureTolerated"}', value: 1 }
          - { labels: '{alertname="FlockmqNoZoneFailureTolerated"}', value: 1 }
          - { labels: '{alertname="FlockmqClusterSplit"}', value: 1 }
          - { labels: '{alertname="FlockmqNodeDemoted"}', value: 1 }
          - { labels: '{alertname="FlockmqSettingsDiffer"}', value: 1 }
          - { labels: '{alertname="FlockmqNodeSlow"}', value: 1 }
          - { labels: '{alertname="FlockmqNodeOverloaded"}', value: 1 }
          - { labels: '{alertname="FlockmqConnectionsShed"}', value: 1 }
          - { labels: '{alertname="FlockmqRangeWithoutLeader"}', value: 1 }
          - { labels: '{alertname="FlockmqRangeHalted"}', value: 1 }
          - { labels: '{alertname="FlockmqDamageFound"}', value: 1 }
          - { labels: '{alertname="FlockmqDamageUnrepaired"}', value: 1 }
          - { labels: '{alertname="FlockmqReplicaSilent"}', value: 1 }
          - { labels: '{alertname="FlockmqReplicaLags"}', value: 1 }
          - { labels: '{alertname="FlockmqDiskFull"}', value: 1 }
          - { labels: '{alertname="FlockmqDiskFills"}', value: 1 }
          - { labels: '{alertname="FlockmqSpaceShort"}', value: 1 }
          - { labels: '{alertname="FlockmqDiskSlow"}', value: 1 }
          - { labels: '{alertname="FlockmqBackupMissing"}', value: 1 }
          - { labels: '{alertname="FlockmqPublishesRefused"}', value: 1 }
          - { labels: '{alertname="FlockmqAnswersSlow"}', value: 1 }
          - { labels: '{alertname="FlockmqMessagesDropped"}', value: 1 }
          - { labels: '{alertname="FlockmqQueueFilling"}', value: 1 }
          - { labels: '{alertname="FlockmqQueueOverflowed"}', value: 1 }
          - { labels: '{alertname="FlockmqQueueRefusing"}', value: 1 }
          - { labels: '{alertname="FlockmqQueueStuck"}', value: 1 }
          - { labels: '{alertname="FlockmqQueueLagging"}', value: 1 }
          - { labels: '{alertname="FlockmqBacklogGrowing"}', value: 1 }
          - { labels: '{alertname="FlockmqBacklogExpiring"}', value: 1 }
          - { labels: '{alertname="FlockmqGroupEnded"}', value: 1 }
          - { labels: '{alertname="FlockmqGroupDeadLetters"}', value: 1 }
          - { labels: '{alertname="FlockmqDeadLetters"}', value: 1 }
          - { labels: '{alertname="FlockmqLoginsRefused"}', value: 1 }
          - { labels: '{alertname="FlockmqPluginFails"}', value: 1 }
          - { labels: '{alertname="FlockmqCertificateEnds"}', value: 1 }
          - { labels: '{alertname="FlockmqCertificateReloadFailed"}', value: 1 }
          - { labels: '{alertname="FlockmqTenantAtLimit"}', value: 1 }
          - { labels: '{alertname="FlockmqConnectorDown"}', value: 1 }
          - { labels: '{alertname="FlockmqConnectorInboundRefused"}', value: 1 }
          - { labels: '{alertname="FlockmqConnectorStalled"}', value: 1 }
          - { labels: '{alertname="FlockmqConnectorBacklogFull"}', value: 1 }
          - { labels: '{alertname="FlockmqConnectorBacklogUnknown"}', value: 1 }
          - { labels: '{alertname="FlockmqConnectorDeadLetters"}', value: 1 }
          - { labels: '{alertname="FlockmqStreamNotRecording"}', value: 1 }
          - { labels: '{alertname="FlockmqStreamReaderMissed"}', value: 1 }
    alert_rule_test:
      - alertname: FlockmqNodeDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: { job: flockmq, instance: a, severity: critical }
            exp_annotations:
              summary: a does not respond to scrapes
              do: Check its log. Its ranges stay available while they have a quorum, and its clients can connect to other nodes.
