# Run with `promtool test rules alerts_test.yml`.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: A host that is down alerts, unless it is suspended
    interval: 1m
    input_series:
      - {series: 'up{job="millpond", host="atlas"}', values: 1x40}
      - {series: 'up{job="millpond", host="borea"}', values: 0x40}
      - {series: 'up{job="millpond", host="cygnus"}', values: 0x40}
      - {series: 'millpond_peer_up{host="atlas", name="borea"}', values: 0x40}
      - {series: 'millpond_peer_up{host="atlas", name="cygnus"}', values: 0x40}
      - {series: 'millpond_peer_suspended{host="atlas", name="borea"}', values: 0x40}
      - {series: 'millpond_peer_suspended{host="atlas", name="cygnus"}', values: 1x40}
    alert_rule_test:
      - {alertname: MillpondHostDown, eval_time: 1m, exp_alerts: []}
      - alertname: MillpondHostDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: millpond, host: borea}
            exp_annotations:
              summary: Prometheus cannot scrape borea. The host or its agent is down, or the token is no longer valid.
      - alertname: MillpondPeerUnreachable
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, host: atlas, name: borea}
            exp_annotations:
              summary: atlas cannot reach borea over the cluster network.

  - name: Lost quorum alerts after two minutes
    interval: 1m
    input_series:
      - {series: 'millpond_ha_quorum{host="atlas"}', values: 1x4 0x10}
    alert_rule_test:
      - {alertname: MillpondNoQuorum, eval_time: 6m, exp_alerts: []}
      - alertname: MillpondNoQuorum
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: critical, host: atlas}
            exp_annotations:
              summary: atlas has no quorum, so it cannot run HA-protected instances.

  - name: Lost and full storage pools alert
    interval: 1m
    input_series:
      - {series: 'millpond_storage_up{host="atlas", name="nas"}', values: 0x40}
      - {series: 'millpond_storage_up{host="atlas", name="default"}', values: 1x40}
      - {series: 'millpond_storage_size_bytes{host="atlas", name="default"}', values: 1000x40}
      - {series: 'millpond_storage_available_bytes{host="atlas", name="default"}', values: 50x40}
      - {series: 'millpond_storage_size_bytes{host="atlas", name="ssd"}', values: 1000x40}
      - {series: 'millpond_storage_available_bytes{host="atlas", name="ssd"}', values: 100x40}
    alert_rule_test:
      - alertname: MillpondStorageDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, host: atlas, name: nas}
            exp_annotations:
              summary: Storage pool nas is unavailable on atlas.
      - alertname: MillpondStorageAlmostFull
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, host: atlas, name: default}
            exp_annotations:
              summary: Storage pool default on atlas has 5% free.

  - name: A problem alerts unless another rule covers it
    interval: 1m
    input_series:
      - {series: 'millpond_host_problems{host="atlas", kind="array_degraded"}', values: 1x40}
      - {series: 'millpond_host_problems{host="atlas", kind="storage_lost"}', values: 1x40}
    alert_rule_test:
      - alertname: MillpondHostProblem
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, host: atlas, kind: array_degraded}
            exp_annotations:
              summary: atlas reports the problem array_degraded. Its page in the app has the details.

  - name: A failed task alerts unless a retry succeeds soon
    interval: 1m
    input_series:
      - {series: 'millpond_tasks_failed{host="atlas", kind="backup"}', values: 1x40}
      - {series: 'millpond_tasks_failed{host="atlas", kind="replication"}', values: 1x10 0x30}
    alert_rule_test:
      - alertname: MillpondTaskFailed
        eval_time: 31m
        exp_alerts:
          - exp_labels: {severity: warning, host: atlas, kind: backup}
            exp_annotations:
              summary: A backup task has failed on atlas. Retry or dismiss it.

  - name: A failed instance alerts, and a stopped one does not
    interval: 1m
    input_series:
      - {series: 'millpond_instance_state{host="atlas", name="db", state="failed"}', values: 1x40}
      - {series: 'millpond_instance_state{host="atlas", name="web", state="failed"}', values: 0x40}
      - {series: 'millpond_instance_state{host="atlas", name="web", state="stopped"}', values: 1x40}
    alert_rule_test:
      - alertname: MillpondInstanceFailed
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, host: atlas, name: db, state: failed}
            exp_annotations:
              summary: Instance db has failed on atlas.

  - name: A service without a healthy member alerts once, unless it has scaled to zero
    interval: 1m
    input_series:
      - {series: 'millpond_service_members_healthy{host="atlas", name="shop"}', values: 0x40}
      - {series: 'millpond_service_members_healthy{host="borea", name="shop"}', values: 0x40}
      - {series: 'millpond_service_members_min{host="atlas", name="shop"}', values: 1x40}
      - {series: 'millpond_service_requests_waiting{host="atlas", name="shop"}', values: 0x40}
      - {series: 'millpond_service_members_healthy{host="atlas", name="wiki"}', values: 0x40}
      - {series: 'millpond_service_members_min{host="atlas", name="wiki"}', values: 0x40}
      - {series: 'millpond_service_requests_waiting{host="atlas", name="wiki"}', values: 0x40}
    alert_rule_test:
      - alertname: MillpondServiceDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, name: shop}
            exp_annotations:
              summary: Service shop has no healthy member.

  - name: A replica is late after two intervals, unless it is synchronous
    interval: 1m
    input_series:
      - {series: 'millpond_replication_interval_seconds{host="atlas", name="web"}', values: 300x40}
      - {series: 'millpond_replication_lag_seconds{host="atlas", name="web"}', values: 0+60x40}
      - {series: 'millpond_replication_interval_seconds{host="atlas", name="db"}', values: 0x40}
      - {series: 'millpond_replication_lag_seconds{host="atlas", name="db"}', values: 3600x40}
    alert_rule_test:
      - {alertname: MillpondReplicationLate, eval_time: 15m, exp_alerts: []}
      - alertname: MillpondReplicationLate
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, host: atlas, name: web}
            exp_annotations:
              summary: The replica of web is 20m 0s old.

  - name: A synchronous replica that stays out of sync alerts
    interval: 1m
    input_series:
      - {series: 'millpond_replication_sync_state{host="atlas", name="db", state="in_sync"}', values: 0x40}
      - {series: 'millpond_replication_sync_state{host="atlas", name="mail", state="in_sync"}', values: 0x5 1x30}
      - {series: 'millpond_replication_failing{host="atlas", name="db"}', values: 1x40}
      - {series: 'millpond_replication_failing{host="atlas", name="mail"}', values: 0x40}
    alert_rule_test:
      - alertname: MillpondReplicaOutOfSync
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, host: atlas, name: db, state: in_sync}
            exp_annotations:
              summary: The synchronous replica of db is out of sync, so HA cannot fail over to it.
      - alertname: MillpondReplicationFailing
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, host: atlas, name: db}
            exp_annotations:
              summary: Replication of db keeps failing on atlas.

  - name: Missing HA protection alerts only for an instance that should run
    interval: 1m
    input_series:
      - {series: 'millpond_instance_ha_protected{host="atlas", name="db"}', values: 0x40}
      - {series: 'millpond_instance_desired_running{host="atlas", name="db"}', values: 1x40}
      - {series: 'millpond_instance_ha_protected{host="atlas", name="web"}', values: 0x40}
      - {series: 'millpond_instance_desired_running{host="atlas", name="web"}', values: 0x40}
    alert_rule_test:
      - alertname: MillpondInstanceUnprotected
        eval_time: 31m
        exp_alerts:
          - exp_labels: {severity: warning, host: atlas, name: db}
            exp_annotations:
              summary: HA is enabled for db, but is not in effect.

  - name: Overdue and damaged backups alert
    interval: 1m
    input_series:
      - {series: 'millpond_backup_overdue{host="atlas", name="db"}', values: 1x40}
      - {series: 'millpond_backup_overdue{host="atlas", name="web"}', values: 0x40}
      - {series: 'millpond_backup_repository_damaged{host="atlas"}', values: 0x4 1x10}
    alert_rule_test:
      - alertname: MillpondBackupOverdue
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, host: atlas, name: db}
            exp_annotations:
              summary: The backup of db is overdue on atlas.
      - {alertname: MillpondBackupRepositoryDamaged, eval_time: 4m, exp_alerts: []}
      - alertname: MillpondBackupRepositoryDamaged
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, host: atlas}
            exp_annotations:
              summary: The backup repository of atlas is damaged.
