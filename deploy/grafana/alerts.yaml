# Prometheus alert rules (`rule_files`). docs/operation/monitoring.md explains each alert and its remedy.
groups:
  - name: nomad
    rules:
      - alert: NomadNotReady
        expr: nomad_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not been ready for 5 minutes: it has no group, or its clock is wrong"
      - alert: NomadNoMajority
        expr: nomad_group_majority == 0 and nomad_group_members > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reach a majority of its group's voters"
      - alert: NomadGroupUnreachable
        expr: nomad_groups_unreachable > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} other groups do not answer {{ $labels.instance }}; `nomad groups` names them"
      - alert: NomadToleratesNoLoss
        expr: nomad_group_tolerates == 0 and nomad_group_members > 2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the group of {{ $labels.instance }} cannot tolerate a member failure"
      - alert: NomadZoneCritical
        expr: nomad_group_critical_zones > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the group of {{ $labels.instance }} would not survive the loss of a zone; `nomad status` names it"
      - alert: NomadUnderReplicated
        expr: nomad_under_replicated_objects > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} objects have too few up-to-date replicas"
      - alert: NomadOutboxOld
        expr: nomad_outbox_oldest_seconds > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "fast writes on {{ $labels.instance }} have been unreplicated for {{ $value | humanizeDuration }}"
      - alert: NomadValuesInLostAndFound
        expr: nomad_lost_and_found_values > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} values wait in the lost-and-found on {{ $labels.instance }}"
      - alert: NomadPublicationLag
        expr: nomad_overlay_lag_seconds > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "changes on {{ $labels.instance }} have had no copy outside their group for {{ $value | humanizeDuration }}"
      - alert: NomadRepublicationSlow
        expr: nomad_overlay_sweep_seconds > 8 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has been republishing its objects for {{ $value | humanizeDuration }}; copies older than a day cannot be adopted"
      - alert: NomadObjectsWithoutCopy
        expr: nomad_objects_without_copy > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} objects that {{ $labels.instance }} publishes have no copy outside their group, because the holders are full"
      - alert: NomadReadOnly
        expr: nomad_store_read_only == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is read-only: its disk is full or failing, or its data directory is gone"
      - alert: NomadDamagedObjects
        expr: nomad_store_damaged_left > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} objects on {{ $labels.instance }} are corrupt and not repaired"
      - alert: NomadClockWrong
        expr: nomad_clock_ahead_seconds != 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the clock of {{ $labels.instance }} is off by {{ $value }} s"
      - alert: NomadCertificateExpiring
        expr: (nomad_security_certificate_expiry_timestamp_seconds > 0) - time() < 7 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "a certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
      - alert: NomadSuperseded
        expr: nomad_superseded == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is superseded: its data directory was rolled back or cloned, or is corrupt"
      - alert: NomadTriggerLag
        expr: nomad_trigger_lag_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "events of the trigger {{ $labels.trigger }} have waited for {{ $value | humanizeDuration }}"
      - alert: NomadTriggerDropped
        expr: increase(nomad_trigger_dropped_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has dropped events of triggers"
      - alert: NomadReportsDiscarded
        expr: increase(nomad_tracker_discarded_reports_total[15m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps discarding invalid reports of devices"
      - alert: NomadHistoryLag
        expr: nomad_history_lag_seconds > 360 or increase(nomad_history_flush_failures_total[1m]) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot store the waiting positions of the history rule {{ $labels.rule }}"
      - alert: NomadHistoryDropped
        expr: increase(nomad_history_dropped_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has dropped positions from the history"
      - alert: NomadTriggerNotReady
        expr: nomad_trigger_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not loaded the fences of the trigger {{ $labels.trigger }}"
      - alert: NomadRestarts
        expr: resets(nomad_store_batches_total[30m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} restarted {{ $value }} times in 30 minutes"
      - alert: NomadActorRestarts
        expr: sum by (instance, actor) (increase(nomad_actor_restarts_total[15m])) > 2
        labels: {severity: warning}
        annotations:
          summary: "actor {{ $labels.actor }} on {{ $labels.instance }} fails repeatedly"
