# Alert rules for Millpond. They expect the job `millpond` and a `host` label on each target, as
# `millpondctl prometheus config` prints them. Test changes with `promtool test rules alerts_test.yml`.
groups:
  - name: millpond-hosts
    rules:
      # Power saving suspends idle hosts on purpose; the other hosts report which.
      - alert: MillpondHostDown
        expr: |
          up{job="millpond"} == 0
          unless on (host) label_replace(millpond_peer_suspended == 1, "host", "$1", "name", "(.+)")
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.host }}. The host or its agent is down, or the token is no longer valid."
      - alert: MillpondPeerUnreachable
        expr: millpond_peer_up == 0 unless millpond_peer_suspended == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.host }} cannot reach {{ $labels.name }} over the cluster network."
      - alert: MillpondNoQuorum
        expr: millpond_ha_quorum == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.host }} has no quorum, so it cannot run HA-protected instances."
      - alert: MillpondStorageDown
        expr: millpond_storage_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Storage pool {{ $labels.name }} is unavailable on {{ $labels.host }}."
      - alert: MillpondStorageAlmostFull
        expr: millpond_storage_available_bytes / millpond_storage_size_bytes < 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Storage pool {{ $labels.name }} on {{ $labels.host }} has {{ $value | humanizePercentage }} free."
      # The excluded kinds have rules of their own, which name the object.
      - alert: MillpondHostProblem
        expr: |
          millpond_host_problems{
            kind!~"machine_silent|storage_lost|instance_failed|replication_late|replication_failing|backups_late|backups_damaged"
          } > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.host }} reports the problem {{ $labels.kind }}. Its page in the app has the details."
      - alert: MillpondTaskFailed
        expr: millpond_tasks_failed > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.kind }} task has failed on {{ $labels.host }}. Retry or dismiss it."

  - name: millpond-instances
    rules:
      - alert: MillpondInstanceFailed
        expr: millpond_instance_state{state="failed"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Instance {{ $labels.name }} has failed on {{ $labels.host }}."
      # Every host reports every service. One that scales to zero needs a member only while requests wait.
      - alert: MillpondServiceDown
        expr: |
          max by (id, name) (millpond_service_members_healthy) == 0
          and max by (id, name) (millpond_service_members_min + millpond_service_requests_waiting) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Service {{ $labels.name }} has no healthy member."

  - name: millpond-protection
    rules:
      - alert: MillpondReplicationLate
        expr: millpond_replication_lag_seconds > 2 * (millpond_replication_interval_seconds > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The replica of {{ $labels.name }} is {{ $value | humanizeDuration }} old."
      - alert: MillpondReplicaOutOfSync
        expr: millpond_replication_sync_state{state="in_sync"} == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The synchronous replica of {{ $labels.name }} is out of sync, so HA cannot fail over to it."
      - alert: MillpondReplicationFailing
        expr: millpond_replication_failing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Replication of {{ $labels.name }} keeps failing on {{ $labels.host }}."
      - alert: MillpondInstanceUnprotected
        expr: millpond_instance_ha_protected == 0 and millpond_instance_desired_running == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "HA is enabled for {{ $labels.name }}, but is not in effect."
      - alert: MillpondBackupOverdue
        expr: millpond_backup_overdue == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The backup of {{ $labels.name }} is overdue on {{ $labels.host }}."
      - alert: MillpondBackupRepositoryDamaged
        expr: millpond_backup_repository_damaged == 1
        labels: {severity: critical}
        annotations:
          summary: "The backup repository of {{ $labels.host }} is damaged."
