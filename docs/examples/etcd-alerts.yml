# Prometheus rules for a cluster. Adjust the job's name; each summary leads to a row of docs/operating/symptoms.md.
# A cluster is one job in one namespace; outside Kubernetes, the label `namespace` may be absent.
groups:
  - name: etcd
    rules:
      - alert: EtcdMembersDown
        # A pod without an address is no scrape target, so a member that no peer is connected to counts too.
        expr: >-
          count by (namespace, job) (up{job=~".*etcd.*"} == 0)
          or count by (namespace, job) (
          max by (namespace, job, Remote) (etcd_network_active_peers and etcd_network_known_peers == 1) == 0)
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} members of {{ $labels.job }} do not answer"
      - alert: EtcdQuorumAtRisk
        expr: sum by (namespace, job) (up{job=~".*etcd.*"} == bool 1) < (count by (namespace, job) (up{job=~".*etcd.*"}) + 1) / 2
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has lost its quorum and takes no writes"
      - alert: EtcdNoLeader
        expr: etcd_server_has_leader == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} knows no leader"
      - alert: EtcdLeaderChangesOften
        expr: increase(etcd_server_leader_changes_seen_total[15m]) >= 4
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the leader of {{ $labels.job }} changed {{ $value }} times in 15 minutes"
      - alert: EtcdSlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "a sync of the log takes {{ $value }} s on {{ $labels.instance }}"
      - alert: EtcdDiskFull
        expr: etcd_disk_wal_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "the disk of {{ $labels.instance }} is full, and the member stores nothing new"
      - alert: EtcdCertificateExpires
        expr: etcd_tls_cert_expiry_timestamp_seconds - time() < 7 * 24 * 3600
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} is valid for {{ $value | humanizeDuration }} only"
      - alert: EtcdQuotaNearlyUsed
        expr: etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.9
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has used {{ $value | humanizePercentage }} of its space"
      - alert: EtcdMemoryLow
        expr: etcd_server_memory_index_bytes / (etcd_server_memory_index_limit_bytes > 0) > 0.9
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "keys and revisions at {{ $labels.instance }} have used {{ $value | humanizePercentage }} of their memory"
      - alert: EtcdDiskLow
        expr: etcd_disk_budget_needed_bytes / (etcd_disk_budget_capacity_bytes > 0) > 0.9
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "the data at {{ $labels.instance }} and its next checkpoint need {{ $value | humanizePercentage }} of the disk"
      - alert: EtcdMemberOutgrown
        expr: etcd_server_outgrown == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} lags, because the data exceeds its memory limit or its disk"
      - alert: EtcdShedsRequests
        expr: rate(etcd_server_load_shed_requests_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is overloaded and refuses requests: `etcdctl top` names the heaviest client"
      - alert: EtcdAlarm
        expr: etcd_debugging_server_alarms > 0
        labels: { severity: critical }
        annotations:
          summary: "an alarm is raised at {{ $labels.instance }}: `etcdctl alarm list` names it"
      - alert: EtcdArchiveLags
        # The lag begins anew with each leader, so failures without any upload count too, if writes are waiting.
        expr: >-
          max by (namespace, job) (etcd_server_archive_lag_seconds) > 60
          or (sum by (namespace, job) (increase(etcd_server_archive_failures_total[5m])) > 0
          and max by (namespace, job) (max_over_time(etcd_server_archive_lag_seconds[5m])) > 0
          and sum by (namespace, job) (increase(etcd_server_archive_uploads_total[5m])) == 0)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "the newest writes of {{ $labels.job }} do not reach the archive"
      - alert: EtcdArchiveHasGap
        # increase() misses an event between a member's start and its first scrape.
        expr: >-
          increase(etcd_server_archive_gaps_total[1h]) > 0
          or (etcd_server_archive_gaps_total > 0 and time() - process_start_time_seconds < 3600)
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} could not continue the archive: `etcdutl archive list` shows the gap"
      - alert: EtcdArchiveFullCopyIsOld
        expr: time() - max by (namespace, job) (etcd_server_archive_last_full_copy_timestamp_seconds) > 26 * 3600
        for: 1h
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has not archived a full copy for more than a day"
      - alert: EtcdArchiveNotAudited
        expr: time() - max by (namespace, job) (etcd_server_archive_last_audit_timestamp_seconds) > 600
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} cannot confirm that its archive can be restored"
      - alert: EtcdArchiveWasDamaged
        expr: >-
          increase(etcd_server_archive_failed_audits_total[1h]) > 0
          or (etcd_server_archive_failed_audits_total > 0 and time() - process_start_time_seconds < 3600)
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} found missing, corrupt or foreign objects: run `etcdutl archive verify`"
      - alert: EtcdArchiveUnusable
        expr: etcd_server_archive_probe_failed > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use the archive: its log names the operation that fails"
