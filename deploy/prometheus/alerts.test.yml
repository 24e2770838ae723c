# Run with: promtool test rules alerts.test.yml
rule_files: [alerts.yml]

tests:
  - name: a healthy cluster raises no alert
    interval: 1m
    input_series:
      - { series: 'up{job="phxqueue", instance="db1"}', values: 1x30 }
      - { series: 'up{job="phxqueue", instance="db2"}', values: 1x30 }
      - { series: 'phxqueue_paxos_applied_instance{job="phxqueue", instance="db1", group="0"}', values: 500000x30 }
      - { series: 'phxqueue_paxos_applied_instance{job="phxqueue", instance="db2", group="0"}', values: 499000x30 }
      - { series: 'phxqueue_store_master{job="phxqueue", instance="db1", group="0"}', values: 1x30 }
      - { series: 'phxqueue_paxos_votes{job="phxqueue", instance="db1"}', values: 1x30 }
      - { series: 'phxqueue_paxos_suspended{job="phxqueue", instance="db1", group="0"}', values: 0x30 }
      - {
          series: 'phxqueue_certificate_expiry_seconds{job="phxqueue", instance="db1", certificate="own"}',
          values: 9000000x30,
        }
      - { series: 'phxqueue_log_low_on_space{job="phxqueue", instance="db1"}', values: 0x30 }
      - { series: 'phxqueue_log_repairs_total{job="phxqueue", instance="db1", source="peer"}', values: 3x30 }
      - { series: 'phxqueue_log_quarantined{job="phxqueue", instance="db1"}', values: 0x30 }
      - { series: 'phxqueue_store_reconciliation_findings_total{job="phxqueue", instance="db1"}', values: 0x30 }
      - { series: 'phxqueue_store_limit_usage_ratio{job="phxqueue", instance="db1", limit="state"}', values: 0.75x30 }
      - { series: 'phxqueue_queue_memory_full{job="phxqueue", instance="db1", queue="a"}', values: 0x30 }
      - {
          series: 'phxqueue_group_oldest_ready_age_seconds{job="phxqueue", instance="db1", queue="a", group="default"}',
          values: 5x30,
        }
      - {
          series: 'phxqueue_queue_oldest_waiting_send_age_seconds{job="phxqueue", instance="db1", queue="a"}',
          values: 1x30,
        }
      - {
          series: 'phxqueue_group_dead_lettered_total{job="phxqueue", instance="db1", queue="a", group="default"}',
          values: 2x30,
        }
      - {
          series: 'phxqueue_group_expired_total{job="phxqueue", instance="db1", queue="a", group="default"}',
          values: 0x30,
        }
      - { series: 'phxqueue_api_requests_total{job="phxqueue", instance="db1", status="503"}', values: 0+1x30 }
      - { series: 'phxqueue_log_append_seconds_bucket{job="phxqueue", instance="db1", le="0.05"}', values: 0+100x30 }
      - { series: 'phxqueue_log_append_seconds_bucket{job="phxqueue", instance="db1", le="1"}', values: 0+100x30 }
      - { series: 'phxqueue_log_append_seconds_bucket{job="phxqueue", instance="db1", le="+Inf"}', values: 0+100x30 }
      - { series: 'phxqueue_api_requests_total{job="phxqueue", instance="db1", status="200"}', values: 0+100x30 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []

  - name: each fault raises its alert once
    interval: 1m
    input_series:
      - { series: 'up{job="phxqueue", instance="db1"}', values: 1x30 }
      - { series: 'up{job="phxqueue", instance="db2"}', values: 0x30 }
      - { series: 'phxqueue_node_info{job="phxqueue", instance="db1", store_id="1"}', values: 1x30 }
      - { series: 'phxqueue_node_info{job="phxqueue", instance="db2", store_id="1"}', values: 1 stale }
      - { series: 'phxqueue_paxos_applied_instance{job="phxqueue", instance="db1", group="0"}', values: 500000x30 }
      - { series: 'phxqueue_paxos_applied_instance{job="phxqueue", instance="db2", group="0"}', values: 10x30 }
      - { series: 'phxqueue_store_master{job="phxqueue", instance="db1", group="0"}', values: 0x30 }
      - { series: 'phxqueue_paxos_votes{job="phxqueue", instance="db1"}', values: 0x30 }
      - { series: 'phxqueue_paxos_suspended{job="phxqueue", instance="db1", group="0"}', values: 1x30 }
      - {
          series: 'phxqueue_certificate_expiry_seconds{job="phxqueue", instance="db1", certificate="own"}',
          values: 86400x30,
        }
      - { series: 'phxqueue_log_low_on_space{job="phxqueue", instance="db1"}', values: 1x30 }
      - { series: 'phxqueue_log_repairs_total{job="phxqueue", instance="db1", source="peer"}', values: 0+1x30 }
      - { series: 'phxqueue_log_quarantined{job="phxqueue", instance="db1"}', values: 1x30 }
      - { series: 'phxqueue_store_reconciliation_findings_total{job="phxqueue", instance="db1"}', values: 0+1x30 }
      - { series: 'phxqueue_store_limit_usage_ratio{job="phxqueue", instance="db1", limit="state"}', values: 0.85x30 }
      - { series: 'phxqueue_queue_memory_full{job="phxqueue", instance="db1", queue="a"}', values: 1x30 }
      - {
          series: 'phxqueue_group_oldest_ready_age_seconds{job="phxqueue", instance="db1", queue="a", group="default"}',
          values: 700x30,
        }
      - {
          series: 'phxqueue_queue_oldest_waiting_send_age_seconds{job="phxqueue", instance="db1", queue="a"}',
          values: 400x30,
        }
      - {
          series: 'phxqueue_group_dead_lettered_total{job="phxqueue", instance="db1", queue="a", group="default"}',
          values: 0+1x30,
        }
      - {
          series: 'phxqueue_group_expired_total{job="phxqueue", instance="db1", queue="a", group="default"}',
          values: 0+1x30,
        }
      - { series: 'phxqueue_api_requests_total{job="phxqueue", instance="db1", status="503"}', values: 0+50x30 }
      - { series: 'phxqueue_log_append_seconds_bucket{job="phxqueue", instance="db1", le="0.05"}', values: 0x30 }
      - { series: 'phxqueue_log_append_seconds_bucket{job="phxqueue", instance="db1", le="1"}', values: 0+100x30 }
      - { series: 'phxqueue_log_append_seconds_bucket{job="phxqueue", instance="db1", le="+Inf"}', values: 0+100x30 }
      - { series: 'phxqueue_api_requests_total{job="phxqueue", instance="db1", status="200"}', values: 0+100x30 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="PhxQueueNodeDown"}', value: 1 }
          - { labels: '{alertname="PhxQueueMajorityDown"}', value: 1 }
          - { labels: '{alertname="PhxQueueNoMaster"}', value: 1 }
          - { labels: '{alertname="PhxQueueNodeNotVoting"}', value: 1 }
          - { labels: '{alertname="PhxQueueGroupSuspended"}', value: 1 }
          - { labels: '{alertname="PhxQueueNodeLags"}', value: 1 }
          - { labels: '{alertname="PhxQueueApiErrors"}', value: 1 }
          - { labels: '{alertname="PhxQueueCertificateExpires"}', value: 1 }
          - { labels: '{alertname="PhxQueueDiskFull"}', value: 1 }
          - { labels: '{alertname="PhxQueueDiskSlow"}', value: 1 }
          - { labels: '{alertname="PhxQueueLogRepaired"}', value: 1 }
          - { labels: '{alertname="PhxQueueLogDamaged"}', value: 1 }
          - { labels: '{alertname="PhxQueueReconciliationMismatch"}', value: 1 }
          - { labels: '{alertname="PhxQueueStateNearLimit"}', value: 1 }
          - { labels: '{alertname="PhxQueueMemoryFull"}', value: 1 }
          - { labels: '{alertname="PhxQueueSendsWaiting"}', value: 1 }
          - { labels: '{alertname="PhxQueueMessagesWaiting"}', value: 1 }
          - { labels: '{alertname="PhxQueueDeadLetters"}', value: 1 }
          - { labels: '{alertname="PhxQueueMessagesExpired"}', value: 1 }

  - name: a blocked key raises its own alert, and hides no backlog of other keys
    interval: 1m
    input_series:
      - series: 'phxqueue_group_blocked_keys{job="phxqueue", instance="db1", queue="a", group="g"}'
        values: 1x30 0x10
      - series: 'phxqueue_group_deliverable{job="phxqueue", instance="db1", queue="a", group="g"}'
        values: 0x15 50x14 0x10
      - series: 'phxqueue_group_oldest_ready_age_seconds{job="phxqueue", instance="db1", queue="a", group="g"}'
        values: 700+60x30 0x10
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="PhxQueueKeysBlocked"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="PhxQueueKeysBlocked"}', value: 1 }
          - { labels: '{alertname="PhxQueueMessagesWaiting"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples: []

  - name: a node that catches up raises no alert for old dead letters or expired messages
    interval: 1m
    input_series:
      - series: 'phxqueue_group_dead_lettered_total{job="phxqueue", instance="db1", queue="a", group="default"}'
        values: 160x30
      - series: 'phxqueue_group_dead_lettered_total{job="phxqueue", instance="db2", queue="a", group="default"}'
        values: 160x10 40 120 160x17
      - series: 'phxqueue_group_expired_total{job="phxqueue", instance="db1", queue="a", group="default"}'
        values: 160x30
      - series: 'phxqueue_group_expired_total{job="phxqueue", instance="db2", queue="a", group="default"}'
        values: 160x10 40 120 160x17
      - series: 'phxqueue_queue_expired_without_group_total{job="phxqueue", instance="db1", queue="a"}'
        values: 160x30
      - series: 'phxqueue_queue_expired_without_group_total{job="phxqueue", instance="db2", queue="a"}'
        values: 160x10 40 120 160x17
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []

  - name: one new event raises its alert while a node is down, and the alert ends
    interval: 1m
    input_series:
      - series: 'phxqueue_group_dead_lettered_total{job="phxqueue", instance="db1", queue="a", group="default"}'
        values: 160x10 161x30
      - series: 'phxqueue_group_dead_lettered_total{job="phxqueue", instance="db2", queue="a", group="default"}'
        values: 160x5 stale
      - series: 'phxqueue_queue_expired_without_group_total{job="phxqueue", instance="db1", queue="a"}'
        values: 160x10 161x30
      - series: 'phxqueue_queue_expired_without_group_total{job="phxqueue", instance="db2", queue="a"}'
        values: 160x5 stale
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples:
          - { labels: '{alertname="PhxQueueDeadLetters"}', value: 1 }
          - { labels: '{alertname="PhxQueueMessagesExpired"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: []

  - name: one of three nodes that is down is no lost majority, and a restart raises no alert
    interval: 1m
    input_series:
      - { series: 'up{job="phxqueue", instance="db1"}', values: 1x30 }
      - { series: 'up{job="phxqueue", instance="db2"}', values: 1x30 }
      - { series: 'up{job="phxqueue", instance="db3"}', values: 1x4 0 1x4 0x19 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="PhxQueueNodeDown"}', value: 1 }

  - name: wrong clocks raise their alerts, which end with the fault
    interval: 1m
    input_series:
      - { series: 'phxqueue_clock_offset_seconds{job="phxqueue", instance="db1"}', values: 0x10 -600x10 0x30 }
      - { series: 'phxqueue_clock_agreed{job="phxqueue", instance="db1"}', values: 1x10 0x10 1x30 }
      - { series: 'phxqueue_time_ahead_seconds{job="phxqueue", instance="db1"}', values: 0x10 600x10 0x30 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="PhxQueueClockDiffers"}', value: 1 }
          - { labels: '{alertname="PhxQueueNoAgreedTime"}', value: 1 }
          - { labels: '{alertname="PhxQueueTimeAhead"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: []

  - name: each store has its own majority, and relays have none
    interval: 1m
    input_series:
      - { series: 'up{job="phxqueue", instance="db1"}', values: 1x30 }
      - { series: 'up{job="phxqueue", instance="db2"}', values: 1x30 }
      - { series: 'up{job="phxqueue", instance="db4"}', values: 1 0x29 }
      - { series: 'up{job="phxqueue-relay", instance="relay1"}', values: 1x30 }
      - { series: 'up{job="phxqueue-relay", instance="relay2"}', values: 0x30 }
      - { series: 'phxqueue_node_info{job="phxqueue", instance="db1", store_id="1"}', values: 1x30 }
      - { series: 'phxqueue_node_info{job="phxqueue", instance="db2", store_id="1"}', values: 1x30 }
      - { series: 'phxqueue_node_info{job="phxqueue", instance="db4", store_id="2"}', values: 1 stale }
    promql_expr_test:
      - expr: count by (job, store_id) (ALERTS{alertname="PhxQueueMajorityDown", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{job="phxqueue", store_id="2"}', value: 1 }

  - name: a lost majority stays reported after a day, until the store has a master again
    interval: 5m
    input_series:
      - { series: 'up{job="phxqueue", instance="db1"}', values: 1x320 }
      - { series: 'up{job="phxqueue", instance="db2"}', values: 1 0x305 1x14 }
      - { series: 'up{job="phxqueue", instance="db3"}', values: 1 0x319 }
      - { series: 'phxqueue_node_info{job="phxqueue", instance="db1", store_id="1"}', values: 1x320 }
      - { series: 'phxqueue_node_info{job="phxqueue", instance="db2", store_id="1"}', values: 1 _x306 1x14 }
      - { series: 'phxqueue_node_info{job="phxqueue", instance="db3", store_id="1"}', values: 1 stale }
      - { series: 'phxqueue_store_master_replica{job="phxqueue", instance="db1", group="0"}', values: 1 0x305 1x14 }
    promql_expr_test:
      - expr: count by (job, store_id) (ALERTS{alertname="PhxQueueMajorityDown", alertstate="firing"})
        eval_time: 25h
        exp_samples:
          - { labels: '{job="phxqueue", store_id="1"}', value: 1 }
      - expr: ALERTS{alertname="PhxQueueMajorityDown"}
        eval_time: 26h
        exp_samples: []

  - name: a node that is cut off raises its own alert, and none for its outdated counts
    interval: 1m
    input_series:
      - { series: 'phxqueue_store_master_replica{job="phxqueue", instance="db1", group="0"}', values: 1x30 }
      - { series: 'phxqueue_store_master_replica{job="phxqueue", instance="db2", group="0"}', values: 0x30 }
      - { series: 'phxqueue_cluster_store_down{job="phxqueue", instance="db2", store_id="2"}', values: 1x30 }
      - { series: 'phxqueue_queue_memory_full{job="phxqueue", instance="db2", queue="a"}', values: 1x30 }
      - { series: 'phxqueue_group_blocked_keys{job="phxqueue", instance="db2", queue="a", group="g"}', values: 1x30 }
      - series: 'phxqueue_group_oldest_ready_age_seconds{job="phxqueue", instance="db2", queue="a", group="g"}'
        values: 0+60x30
      - series: 'phxqueue_queue_oldest_waiting_send_age_seconds{job="phxqueue", instance="db2", queue="a"}'
        values: 0+60x30
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="PhxQueueNodeCutOff"}', value: 1 }

  - name: a healthy store hides no fault of another store, and a busier store makes no node lag
    interval: 1m
    input_series:
      - { series: 'phxqueue_store_master{job="phxqueue", instance="db1", group="0"}', values: 1x30 }
      - { series: 'phxqueue_store_master{job="phxqueue", instance="db4", store_id="2", group="0"}', values: 0x30 }
      - { series: 'phxqueue_cluster_store_down{job="phxqueue", instance="db1", store_id="2"}', values: 1x30 }
      - { series: 'phxqueue_paxos_applied_instance{job="phxqueue", instance="db1", group="0"}', values: 500000x30 }
      - series: 'phxqueue_paxos_applied_instance{job="phxqueue", instance="db4", store_id="2", group="0"}'
        values: 10x30
      - series: 'phxqueue_group_dead_lettered_total{job="phxqueue", instance="db1", queue="a", group="g"}'
        values: 160x30
      - series: 'phxqueue_group_dead_lettered_total{job="phxqueue", instance="db4", store_id="2", queue="a", group="g"}'
        values: 0+1x30
    promql_expr_test:
      - expr: count by (alertname, store_id) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="PhxQueueStoreDown", store_id="2"}', value: 1 }
          - { labels: '{alertname="PhxQueueNoMaster", store_id="2"}', value: 1 }
          - { labels: '{alertname="PhxQueueDeadLetters", store_id="2"}', value: 1 }

  - name: a receiver that is down, a missed run and a stuck outbox raise their alerts, which end with the fault
    interval: 1m
    input_series:
      - series: 'phxqueue_group_push_receiver_down{job="phxqueue", instance="db1", queue="a", group="g"}'
        values: 0x10 1x10 0x30
      - series: 'phxqueue_queue_schedule_missed_runs_total{job="phxqueue", instance="db1", queue="a"}'
        values: 3x15 4x35
      - series: 'phxqueue_moves_stalled_seconds{job="phxqueue", instance="db1"}'
        values: 1x10 90x10 0x30
      - series: 'phxqueue_outbox_lag_seconds{job="relay", instance="app1", queue="a"}'
        values: 1x10 90x10 1x30
      - series: 'phxqueue_outbox_failed_rows{job="relay", instance="app1", queue="a"}'
        values: 0x10 2x10 0x30
      - series: 'phxqueue_cluster_unusable_queues{job="phxqueue", instance="a"}'
        values: 0x10 1x10 0x30
      - series: 'phxqueue_outbox_up{job="relay", instance="app1"}'
        values: 1x10 0x10 1x30
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="PhxQueuePushReceiverDown"}', value: 1 }
          - { labels: '{alertname="PhxQueueScheduleMissedRuns"}', value: 1 }
          - { labels: '{alertname="PhxQueueMoveStuck"}', value: 1 }
          - { labels: '{alertname="PhxQueueUnusable"}', value: 1 }
          - { labels: '{alertname="PhxQueueOutboxLags"}', value: 1 }
          - { labels: '{alertname="PhxQueueOutboxRowsFailed"}', value: 1 }
          - { labels: '{alertname="PhxQueueOutboxUnreadable"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples: []

  - name: pods that have no address count as down, but a target that was removed from another job does not
    interval: 1m
    input_series:
      - { series: 'up{job="phxqueue", instance="removed"}', values: 1x5 stale }
      - series: 'up{namespace="shop", job="phxqueue/shop/q", instance="q-0"}'
        values: 1x5 stale _x33 1x10
      - series: 'phxqueue_node_info{namespace="shop", job="phxqueue/shop/q", instance="q-0", store_id="1"}'
        values: 1x5 stale _x33 1x10
      - series: 'up{namespace="shop", job="phxqueue/shop/q", instance="q-1"}'
        values: 1x15 stale _x23 1x10
      - series: 'phxqueue_node_info{namespace="shop", job="phxqueue/shop/q", instance="q-1", store_id="1"}'
        values: 1x15 stale _x23 1x10
      - series: 'up{namespace="shop", job="phxqueue/shop/q", instance="q-2"}'
        values: 1x25 stale _x13 1x10
      - series: 'phxqueue_node_info{namespace="shop", job="phxqueue/shop/q", instance="q-2", store_id="1"}'
        values: 1x25 stale _x13 1x10
      - series: 'phxqueue_store_master_replica{namespace="shop", job="phxqueue/shop/q", instance="q-0"}'
        values: 1x5 stale _x33 1x10
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="PhxQueueNodeDown", namespace="shop"}', value: 1 }
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="PhxQueueNodeDown", namespace="shop"}', value: 2 }
          - { labels: '{alertname="PhxQueueMajorityDown", namespace="shop"}', value: 1 }
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="PhxQueueNodeDown", namespace="shop"}', value: 3 }
          - { labels: '{alertname="PhxQueueMajorityDown", namespace="shop"}', value: 1 }
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples: []

  - name: a limit that is near raises one alert for its queue or its node
    interval: 1m
    input_series:
      - series: 'phxqueue_queue_limit_usage_ratio{job="phxqueue", instance="db1", queue="a", limit="memory"}'
        values: 0.6x10 0.85x10 stale
      - series: 'phxqueue_queue_limit_usage_ratio{job="phxqueue", instance="db2", queue="a", limit="memory"}'
        values: 0.6x10 0.85x10 stale
      - series: 'phxqueue_store_limit_usage_ratio{job="phxqueue", instance="db1", limit="disk"}'
        values: 0.6x10 0.85x10 0.6x10
    promql_expr_test:
      - { expr: ALERTS, eval_time: 10m, exp_samples: [] }
      - expr: count by (alertname, limit) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="PhxQueueLimitNear", limit="memory"}', value: 1 }
          - { labels: '{alertname="PhxQueueLimitNear", limit="disk"}', value: 1 }
      - { expr: ALERTS, eval_time: 25m, exp_samples: [] }

  - name: a restore hold that lasts raises one alert for its store
    interval: 1m
    input_series:
      - series: 'phxqueue_store_restore_hold{job="phxqueue", instance="db1", store_id="1"}'
        values: 1x15 0x10
      - series: 'phxqueue_store_restore_hold{job="phxqueue", instance="db2", store_id="1"}'
        values: 1x15 0x10
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: [] }
      - expr: count by (alertname, store_id) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="PhxQueueRestoreHold", store_id="1"}', value: 1 }
      - { expr: ALERTS, eval_time: 20m, exp_samples: [] }

  - name: the nodes report an old backup for their own cluster, and not because one of them is cut off
    interval: 1m
    input_series:
      - { series: 'up{job="phxqueue-a", instance="a1"}', values: 1x30 }
      - { series: 'up{job="phxqueue-b", instance="b1"}', values: 1x30 }
      - { series: 'up{job="phxqueue-without-follower", instance="c1"}', values: 1x30 }
      - series: 'phxqueue_backup_reported_mark_age_seconds{job="phxqueue-a", instance="a1"}'
        values: 62x10 122+60x9 1x10
      - { series: 'phxqueue_backup_reported_mark_age_seconds{job="phxqueue-b", instance="b1"}', values: 62x30 }
      - { series: 'phxqueue_backup_reported_mark_age_seconds{job="phxqueue-b", instance="b2"}', values: 0+60x30 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 13m
        exp_samples: []
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - { labels: '{alertname="PhxQueueBackupStale", job="phxqueue-a"}', value: 1 }
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples: []

  - name: two followers in one job raise an alert only when both are behind
    interval: 1m
    input_series:
      - { series: 'up{job="phxqueue-backup", instance="f1"}', values: 1x30 }
      - { series: 'phxqueue_backup_bases_total{job="phxqueue-backup", instance="f1"}', values: 1x30 }
      - { series: 'phxqueue_backup_mark_age_seconds{job="phxqueue-backup", instance="f1"}', values: 0+60x30 }
      - { series: 'phxqueue_backup_mark_age_seconds{job="phxqueue-backup", instance="f2"}', values: 1x15 61+60x14 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="PhxQueueBackupStale", job="phxqueue-backup"}', value: 1 }

  - name: a follower without a restorable mark raises an alert until it has one, beside the follower of another cluster
    interval: 1m
    input_series:
      - { series: 'up{job="phxqueue-backup", instance="f1"}', values: 1x30 }
      - { series: 'phxqueue_backup_bases_total{job="phxqueue-backup", instance="f1"}', values: 0x19 1x10 }
      - { series: 'phxqueue_backup_mark_age_seconds{job="phxqueue-backup", instance="f1"}', values: _x20 1x10 }
      - { series: 'up{job="phxqueue-b-backup", instance="f2"}', values: 1x30 }
      - { series: 'phxqueue_backup_bases_total{job="phxqueue-b-backup", instance="f2"}', values: 1x30 }
      - { series: 'phxqueue_backup_mark_age_seconds{job="phxqueue-b-backup", instance="f2"}', values: 1x30 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="PhxQueueBackupMissing", job="phxqueue-backup"}', value: 1 }
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples: []

  - name: the backup is missing once both followers are down, and until their job is removed
    interval: 1m
    input_series:
      - { series: 'up{job="phxqueue-backup", instance="f1"}', values: 1x4 0x35 stale }
      - { series: 'phxqueue_backup_bases_total{job="phxqueue-backup", instance="f1"}', values: 1x4 stale }
      - { series: 'phxqueue_backup_mark_age_seconds{job="phxqueue-backup", instance="f1"}', values: 1x4 stale }
      - { series: 'up{job="phxqueue-backup", instance="f2"}', values: 1x19 stale }
      - { series: 'phxqueue_backup_bases_total{job="phxqueue-backup", instance="f2"}', values: 1x19 stale }
      - { series: 'phxqueue_backup_mark_age_seconds{job="phxqueue-backup", instance="f2"}', values: 1x19 stale }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 19m
        exp_samples:
          - { labels: '{alertname="PhxQueueNodeDown", job="phxqueue-backup"}', value: 1 }
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - { labels: '{alertname="PhxQueueNodeDown", job="phxqueue-backup"}', value: 1 }
          - { labels: '{alertname="PhxQueueBackupMissing", job="phxqueue-backup"}', value: 1 }
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples: []

  - name: the nodes raise an alert for a stopped follower until its backup is retired
    interval: 5m
    input_series:
      - { series: 'up{job="phxqueue", instance="db1"}', values: 1x320 }
      - { series: 'phxqueue_backup_reported_mark_age_seconds{job="phxqueue", instance="db1"}', values: 1 301 601 stale }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="PhxQueueBackupStale", job="phxqueue"}', value: 1 }
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 26h
        exp_samples: []

  - name: a follower's calls neither hide the errors of other requests nor count as such
    interval: 1m
    input_series:
      - series: 'phxqueue_api_requests_total{job="phxqueue-a", instance="a1", route="sendMessages", status="503"}'
        values: 0+1x30
      - series: 'phxqueue_api_requests_total{job="phxqueue-a", instance="a1", route="takeBackupMark", status="200"}'
        values: 0+60x30
      - series: 'phxqueue_api_requests_total{job="phxqueue-b", instance="b1", route="sendMessages", status="200"}'
        values: 0+1x30
      - series: 'phxqueue_api_requests_total{job="phxqueue-b", instance="b1", route="readBackupValues", status="503"}'
        values: 0+60x30
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="PhxQueueApiErrors", job="phxqueue-a"}', value: 1 }
