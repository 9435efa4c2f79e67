# For `promtool test rules`. Each check lists all firing alerts, so a false alarm fails it too.
rule_files: [../../docs/examples/etcd-alerts.yml]
evaluation_interval: 1m
tests:
  - name: a cluster of the same name in another namespace does not hide a lost quorum
    interval: 1m
    input_series:
      - { series: 'up{job="etcd",namespace="a",instance="0"}', values: 1x30 }
      - { series: 'up{job="etcd",namespace="a",instance="1"}', values: 1x5 0x25 }
      - { series: 'up{job="etcd",namespace="a",instance="2"}', values: 1x15 0x15 }
      - { series: 'up{job="etcd",namespace="b",instance="0"}', values: 1x30 }
      - { series: 'up{job="etcd",namespace="b",instance="1"}', values: 1x30 }
      - { series: 'up{job="etcd",namespace="b",instance="2"}', values: 1x30 }
      - { series: 'etcd_server_has_leader', values: 1x15 0x15 }
    promql_expr_test:
      - { expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 8m, exp_samples: [] }
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="EtcdMembersDown"}', value: 1 }
      - expr: *firing
        eval_time: 18m
        exp_samples:
          - { labels: '{alertname="EtcdMembersDown"}', value: 1 }
          - { labels: '{alertname="EtcdQuorumAtRisk"}', value: 1 }
          - { labels: '{alertname="EtcdNoLeader"}', value: 1 }

  - name: a member without a scrape target is down until it is removed
    interval: 1m
    input_series:
      - { series: 'etcd_network_active_peers{Remote="b"}', values: 1x5 0x25 }
      - { series: 'etcd_network_known_peers{Remote="b"}', values: 1x15 0x15 }
    promql_expr_test:
      - { expr: *firing, eval_time: 8m, exp_samples: [] }
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="EtcdMembersDown"}', value: 1 }
      - { expr: *firing, eval_time: 17m, exp_samples: [] }

  - name: a slow disk and elections
    interval: 1m
    input_series:
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{le="0.256"}', values: 0+60x20 1200x20 }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{le="1.024"}', values: 0+60x41 }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"}', values: 0+60x41 }
      - { series: 'etcd_server_leader_changes_seen_total', values: 1x10 2x9 3+1x20 }
    promql_expr_test:
      - { expr: *firing, eval_time: 20m, exp_samples: [] }
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="EtcdSlowDisk"}', value: 1 }
          - { labels: '{alertname="EtcdLeaderChangesOften"}', value: 1 }

  - name: space runs out
    interval: 1m
    input_series:
      - { series: 'etcd_mvcc_db_total_size_in_bytes', values: 89x15 91x15 }
      - { series: 'etcd_server_quota_backend_bytes', values: 100x30 }
      - { series: 'etcd_server_memory_index_bytes', values: 89x15 91x15 }
      - { series: 'etcd_server_memory_index_limit_bytes', values: 100x30 }
      - { series: 'etcd_disk_budget_needed_bytes', values: 89x15 91x15 }
      - { series: 'etcd_disk_budget_capacity_bytes', values: 100x30 }
      - { series: 'etcd_disk_wal_full', values: 0x25 1x5 }
      - { series: 'etcd_server_outgrown', values: 0x25 1x5 }
      - { series: 'etcd_debugging_server_alarms', values: 0x25 1x5 }
    promql_expr_test:
      - { expr: *firing, eval_time: 25m, exp_samples: [] }
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="EtcdQuotaNearlyUsed"}', value: 1 }
          - { labels: '{alertname="EtcdMemoryLow"}', value: 1 }
          - { labels: '{alertname="EtcdDiskLow"}', value: 1 }
          - { labels: '{alertname="EtcdDiskFull"}', value: 1 }
          - { labels: '{alertname="EtcdMemberOutgrown"}', value: 1 }
          - { labels: '{alertname="EtcdAlarm"}', value: 1 }

  - name: overload lasts
    interval: 1m
    input_series:
      - { series: 'etcd_server_load_shed_requests_total', values: 0+9x15 }
    promql_expr_test:
      - { expr: *firing, eval_time: 5m, exp_samples: [] }
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="EtcdShedsRequests"}', value: 1 }

  - name: a limit of zero is no limit
    interval: 1m
    input_series:
      - { series: 'etcd_server_memory_index_bytes', values: 9x15 }
      - { series: 'etcd_server_memory_index_limit_bytes', values: 0x15 }
      - { series: 'etcd_disk_budget_needed_bytes', values: 9x15 }
      - { series: 'etcd_disk_budget_capacity_bytes', values: 0x15 }
    promql_expr_test:
      - { expr: *firing, eval_time: 15m, exp_samples: [] }

  - name: a certificate enters its last week
    interval: 1m
    input_series:
      - { series: 'etcd_tls_cert_expiry_timestamp_seconds', values: 606000x40 }
    promql_expr_test:
      - { expr: *firing, eval_time: 20m, exp_samples: [] }
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - { labels: '{alertname="EtcdCertificateExpires"}', value: 1 }

  - name: uploads hang
    interval: 1m
    input_series:
      - { series: 'etcd_server_archive_lag_seconds', values: 5x10 65+60x10 }
    promql_expr_test:
      - { expr: *firing, eval_time: 15m, exp_samples: [] }
      - expr: *firing
        eval_time: 17m
        exp_samples:
          - { labels: '{alertname="EtcdArchiveLags"}', value: 1 }

  - name: failures are a lag only while writes wait
    interval: 1m
    input_series:
      - { series: 'etcd_server_archive_probe_failed', values: 1x40 }
      - { series: 'etcd_server_archive_failures_total', values: 0+1x40 }
      - { series: 'etcd_server_archive_uploads_total', values: 7x40 }
      - { series: 'etcd_server_archive_lag_seconds', values: 0x20 10x20 }
    promql_expr_test:
      - { expr: *firing, eval_time: 9m, exp_samples: [] }
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="EtcdArchiveUnusable"}', value: 1 }
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="EtcdArchiveUnusable"}', value: 1 }
          - { labels: '{alertname="EtcdArchiveLags"}', value: 1 }

  - name: damage before the first scrape, and again later
    interval: 1m
    input_series:
      - { series: 'process_start_time_seconds', values: 0x160 }
      - { series: 'etcd_server_archive_gaps_total', values: 1x90 2x70 }
      - { series: 'etcd_server_archive_failed_audits_total', values: 1x90 2x70 }
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - { labels: '{alertname="EtcdArchiveHasGap"}', value: 1 }
          - { labels: '{alertname="EtcdArchiveWasDamaged"}', value: 1 }
      - { expr: *firing, eval_time: 70m, exp_samples: [] }
      - expr: *firing
        eval_time: 95m
        exp_samples:
          - { labels: '{alertname="EtcdArchiveHasGap"}', value: 1 }
          - { labels: '{alertname="EtcdArchiveWasDamaged"}', value: 1 }
      - { expr: *firing, eval_time: 160m, exp_samples: [] }

  - name: audits and full copies stop; a follower reports neither
    interval: 1m
    input_series:
      - { series: 'etcd_server_archive_last_audit_timestamp_seconds{instance="0"}', values: 0+60x120 7200x1700 }
      - { series: 'etcd_server_archive_last_audit_timestamp_seconds{instance="1"}', values: 0x1800 }
      - { series: 'etcd_server_archive_last_full_copy_timestamp_seconds{instance="0"}', values: 7200x1800 }
      - { series: 'etcd_server_archive_last_full_copy_timestamp_seconds{instance="1"}', values: 0x1800 }
    promql_expr_test:
      - { expr: *firing, eval_time: 3h, exp_samples: [] }
      - expr: *firing
        eval_time: 28h
        exp_samples:
          - { labels: '{alertname="EtcdArchiveNotAudited"}', value: 1 }
      - expr: *firing
        eval_time: 30h
        exp_samples:
          - { labels: '{alertname="EtcdArchiveNotAudited"}', value: 1 }
          - { labels: '{alertname="EtcdArchiveFullCopyIsOld"}', value: 1 }
