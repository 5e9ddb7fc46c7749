# promtool test rules packaging/prometheus/esdb-rollout.test.yml
rule_files:
  - esdb-rollout.rules.yml
evaluation_interval: 1m

tests:
  - name: a node that is stopped, changed and started fires no alert
    interval: 1m
    input_series:
      - series: esdb_rollout_build_info{version="1"}
        values: 1x20
      - series: esdb_rollout_updates{cluster="prod", state="running"}
        values: 1x20
      - series: esdb_rollout_nodes_out_of_service{cluster="prod"}
        values: 0 1x8 0x11
      - series: esdb_rollout_node_out_of_service_start_timestamp_seconds{cluster="prod", node="esdb-2"}
        values: _ 60x8 stale
    alert_rule_test:
      - {eval_time: 8m, alertname: EsdbRolloutNodeDownTooLong}
      - {eval_time: 8m, alertname: EsdbRolloutNodeLeftDown}
      - {eval_time: 8m, alertname: EsdbRolloutNeedsPerson}
      - {eval_time: 8m, alertname: EsdbRolloutNoWorker}

  - name: a node that does not rejoin, reported by two workers
    interval: 1m
    input_series:
      - series: esdb_rollout_node_out_of_service_start_timestamp_seconds{cluster="prod", node="esdb-2", instance="a"}
        values: 0x40
      - series: esdb_rollout_node_out_of_service_start_timestamp_seconds{cluster="prod", node="esdb-2", instance="b"}
        values: 0x40
    alert_rule_test:
      - {eval_time: 30m, alertname: EsdbRolloutNodeDownTooLong}
      - eval_time: 31m
        alertname: EsdbRolloutNodeDownTooLong
        exp_alerts:
          - exp_labels: {severity: critical, cluster: prod, node: esdb-2}
            exp_annotations:
              summary: esdb-2 of prod has been out of service for 31m 0s
              description: >-
                An update took the node out of service, and it has not caught up. To see what the update is waiting for, run:
                esdb-rollout status --cluster prod

  - name: an update that ended with a node down, and one that needs attention
    interval: 1m
    input_series:
      - series: esdb_rollout_nodes_out_of_service{cluster="left"}
        values: 1x5
      - series: esdb_rollout_updates{cluster="left", state="running"}
        values: 0x5
      - series: esdb_rollout_trouble{cluster="left", node="esdb-1", code="instanceTerminated"}
        values: 1x5
      - series: esdb_rollout_updates{cluster="waits", state="parked"}
        values: 1x5
      # A retry changes the code, which must not reset the alert.
      - series: esdb_rollout_trouble{cluster="waits", node="esdb-4", code="instanceUnseen"}
        values: 1x1 stale
      - series: esdb_rollout_trouble{cluster="waits", node="esdb-4", code="instanceWillNotStart"}
        values: _ _ 1x3
    alert_rule_test:
      - eval_time: 3m
        alertname: EsdbRolloutNodeLeftDown
        exp_alerts:
          - exp_labels: {severity: critical, cluster: left}
            exp_annotations:
              summary: An update of left finished with a node down
              description: >-
                The node will not recover automatically. To see the node and the next step, run:
                esdb-rollout status --cluster left
      - eval_time: 3m
        alertname: EsdbRolloutNeedsPerson
        exp_alerts:
          - exp_labels: {severity: warning, cluster: waits, node: esdb-4}
            exp_annotations:
              summary: The update of waits needs attention (node esdb-4)
              description: >-
                To see the problem and the next step, run: esdb-rollout status --cluster waits

  - name: a data loss and a suspended group alert for a day
    interval: 5m
    input_series:
      - series: esdb_rollout_update_final_alert_timestamp_seconds{cluster="prod", code="dataLost"}
        values: 0 300x300
      - series: esdb_rollout_update_final_alert_timestamp_seconds{cluster="prod", code="leftDown"}
        values: 0 300x300
      - series: esdb_rollout_update_final_alert_timestamp_seconds{cluster="test", code="groupAbandoned"}
        values: 0 300x300
    alert_rule_test:
      - {eval_time: 4m, alertname: EsdbRolloutUpdateEndedBadly}
      - eval_time: 24h
        alertname: EsdbRolloutUpdateEndedBadly
        exp_alerts:
          - exp_labels: {severity: critical, cluster: prod, code: dataLost}
            exp_annotations:
              summary: An update of prod ended with a node's data lost
              description: >-
                This alert ends after a day or with the next update, even without a repair. To see the next step, run:
                esdb-rollout status --cluster prod
          - exp_labels: {severity: critical, cluster: test, code: groupAbandoned}
            exp_annotations:
              summary: An update of test ended with an Auto Scaling group suspended
              description: >-
                This alert ends after a day or with the next update, even without a repair. To see the next step, run:
                esdb-rollout status --cluster test
      - {eval_time: 24h6m, alertname: EsdbRolloutUpdateEndedBadly}

  - name: a voter goes down while an update is paused
    interval: 1m
    input_series:
      - series: esdb_rollout_updates{cluster="prod", state="paused"}
        values: 1x5
      - series: esdb_rollout_trouble{cluster="prod", node="esdb-2", code="voterDown"}
        values: 1x5
    alert_rule_test:
      - eval_time: 1m
        alertname: EsdbRolloutVoterDown
        exp_alerts:
          - exp_labels: {severity: critical, cluster: prod, node: esdb-2}
            exp_annotations:
              summary: prod has lost esdb-2 during an update
              description: >-
                The update does not start voters that it did not stop. To see the next step, run:
                esdb-rollout status --cluster prod

  - name: no worker is running or reading the event store
    interval: 1m
    input_series:
      - series: esdb_rollout_worker_last_heartbeat_timestamp_seconds{worker="w1"}
        values: 0x5
      - series: esdb_rollout_last_read_timestamp_seconds
        values: 0x5
    alert_rule_test:
      - eval_time: 4m
        alertname: EsdbRolloutNoWorker
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: No esdb-rollout worker is reporting metrics
              description: >-
                A node that an update has stopped stays down until a worker runs. Check that a worker is running with
                --listen and that Prometheus can reach it.
      - eval_time: 4m
        alertname: EsdbRolloutWorkerSilent
        exp_alerts:
          - exp_labels: {severity: critical, worker: w1}
            exp_annotations:
              summary: Worker w1 has sent no heartbeat for 4m 0s
              description: >-
                The worker may hold the lease of an update that has a node out of service. Make sure that another worker is
                running with this cluster in its configuration. It takes over within 30 seconds.
      - eval_time: 4m
        alertname: EsdbRolloutStoreUnread
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: No worker can read the event store
              description: >-
                The other alerts are based on the last successful read. Check that the event store has a leader.

  - name: an idle worker that died, and one that has never read the event store
    interval: 1m
    input_series:
      - series: up{job="esdb-rollout", instance="10.0.1.5:2120"}
        values: 1 0x5
      - series: up{job="esdb-rollout", instance="10.0.1.6:2120"}
        values: 1x6
      - series: esdb_rollout_build_info{instance="10.0.1.6:2120"}
        values: 1x6
    alert_rule_test:
      - eval_time: 4m
        alertname: EsdbRolloutWorkerDown
        exp_alerts:
          - exp_labels: {severity: warning, job: esdb-rollout, instance: "10.0.1.5:2120"}
            exp_annotations:
              summary: The worker at 10.0.1.5:2120 is not responding
              description: >-
                The worker has exited, or Prometheus cannot reach it. No other alert detects the loss of an idle worker.
                On its host, run: systemctl status esdb-rollout
      - eval_time: 4m
        alertname: EsdbRolloutStoreUnread
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: No worker can read the event store
              description: >-
                The other alerts are based on the last successful read. Check that the event store has a leader.
