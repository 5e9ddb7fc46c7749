# Alerts on the workers' /metrics. Every worker reports the same updates, so the rules aggregate across workers.
groups:
  - name: esdb-rollout
    rules:
      - alert: EsdbRolloutNodeDownTooLong
        expr: time() - min by (cluster, node) (esdb_rollout_node_out_of_service_start_timestamp_seconds) > 1800
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node }} of {{ $labels.cluster }} has been out of service for {{ $value | humanizeDuration }}"
          description: >-
            An update took the node out of service, and it has not caught up. To see what the update is waiting for, run:
            esdb-rollout status --cluster {{ $labels.cluster }}

      - alert: EsdbRolloutNodeLeftDown
        expr: >-
          max by (cluster) (esdb_rollout_nodes_out_of_service) > 0
          unless on (cluster) max by (cluster) (esdb_rollout_updates{state=~"running|paused|parked"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "An update of {{ $labels.cluster }} finished with a node down"
          description: >-
            The node will not recover automatically. To see the node and the next step, run:
            esdb-rollout status --cluster {{ $labels.cluster }}

      # Only the next update resets this metric, so the alert ends after a day. The rule above covers `leftDown`.
      - alert: EsdbRolloutUpdateEndedBadly
        expr: >-
          time() - max by (cluster, code) (esdb_rollout_update_final_alert_timestamp_seconds{code!="leftDown"} > 0)
          < 86400
        labels:
          severity: critical
        annotations:
          summary: >-
            An update of {{ $labels.cluster }} ended with
            {{ if eq $labels.code "dataLost" }}a node's data lost{{ else }}an Auto Scaling group suspended{{ end }}
          description: >-
            This alert ends after a day or with the next update, even without a repair. To see the next step, run:
            esdb-rollout status --cluster {{ $labels.cluster }}

      - alert: EsdbRolloutVoterDown
        expr: max by (cluster, node) (esdb_rollout_trouble{code=~"voterDown|quorumLost"}) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.cluster }} has lost {{ with $labels.node }}{{ . }}{{ else }}its quorum{{ end }} during an update"
          description: >-
            The update does not start voters that it did not stop. To see the next step, run:
            esdb-rollout status --cluster {{ $labels.cluster }}

      - alert: EsdbRolloutNeedsPerson
        expr: >-
          max by (cluster, node) (esdb_rollout_trouble) > 0
          and on (cluster) max by (cluster) (esdb_rollout_updates{state="parked"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The update of {{ $labels.cluster }} needs attention{{ with $labels.node }} (node {{ . }}){{ end }}"
          description: >-
            To see the problem and the next step, run: esdb-rollout status --cluster {{ $labels.cluster }}

      - alert: EsdbRolloutWorkerSilent
        expr: time() - max by (worker) (esdb_rollout_worker_last_heartbeat_timestamp_seconds) > 60
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Worker {{ $labels.worker }} has sent no heartbeat for {{ $value | humanizeDuration }}"
          description: >-
            The worker may hold the lease of an update that has a node out of service. Make sure that another worker is
            running with this cluster in its configuration. It takes over within 30 seconds.

      - alert: EsdbRolloutNoWorker
        expr: absent(esdb_rollout_build_info)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "No esdb-rollout worker is reporting metrics"
          description: >-
            A node that an update has stopped stays down until a worker runs. Check that a worker is running with
            --listen and that Prometheus can reach it.

      - alert: EsdbRolloutWorkerDown
        expr: up{job="esdb-rollout"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The worker at {{ $labels.instance }} is not responding"
          description: >-
            The worker has exited, or Prometheus cannot reach it. No other alert detects the loss of an idle worker.
            On its host, run: systemctl status esdb-rollout

      - alert: EsdbRolloutStoreUnread
        expr: >-
          time() - max(esdb_rollout_last_read_timestamp_seconds) > 120
          or (max(esdb_rollout_build_info) unless max(esdb_rollout_last_read_timestamp_seconds))
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "No worker can read the event store"
          description: >-
            The other alerts are based on the last successful read. Check that the event store has a leader.
