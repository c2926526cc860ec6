# Test cases for contrib/monitoring/alerts.yaml. Run them with `promtool test rules`.
#
# Most cases have two clusters, a and b, that differ in one of the labels job, namespace and
# cluster. Only cluster a has the problem, and the alert must fire for it alone.
rule_files:
  - ../../../../contrib/monitoring/alerts.yaml
evaluation_interval: 1m
tests:
  - name: MusterClusterDown fires for the affected cluster
    interval: 1m
    input_series:
      - series: up{job="muster-a", instance="n1"}
        values: 0x90
      - series: up{job="muster-a", instance="n2"}
        values: 0x90
      - series: up{job="muster-b", instance="n1"}
        values: 0x90
      - series: up{job="muster-b", instance="n2"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterClusterDown, eval_time: 1m, exp_alerts: []}
      - alertname: MusterClusterDown
        eval_time: 3m
        exp_alerts: &MusterClusterDown
          - exp_labels: {job: muster-a, severity: critical}
            exp_annotations:
              summary: No member of the cluster can be scraped.
              description: Prometheus reaches no member of muster-a.
              runbook: >-
                Run `muster status`. If it works, repair the connection from Prometheus to the members.
                Otherwise start the members with their data directories. If you deleted the cluster, the alert
                ends after an hour.

  - name: MusterClusterDown fires when the targets have disappeared
    interval: 1m
    input_series:
      - series: up{job="muster-a", instance="n1"}
        values: 1 stale
      - series: up{job="muster-b", instance="n1"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterClusterDown, eval_time: 3m, exp_alerts: *MusterClusterDown}

  - name: MusterNoLeader fires for the affected cluster
    interval: 1m
    input_series:
      - series: etcd_server_has_leader{job="muster", namespace="a", instance="n1"}
        values: 0x90
      - series: muster_member{job="muster", namespace="a", instance="n1"}
        values: 1x90
      - series: etcd_server_has_leader{job="muster", namespace="a", instance="n2"}
        values: 0x90
      - series: muster_member{job="muster", namespace="a", instance="n2"}
        values: 1x90
      - series: etcd_server_has_leader{job="muster", namespace="b", instance="n1"}
        values: 0x90
      - series: muster_member{job="muster", namespace="b", instance="n1"}
        values: 1x90
      - series: etcd_server_has_leader{job="muster", namespace="b", instance="n2"}
        values: 1x90
      - series: muster_member{job="muster", namespace="b", instance="n2"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterNoLeader, eval_time: 0m, exp_alerts: []}
      - alertname: MusterNoLeader
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, severity: critical}
            exp_annotations:
              summary: The cluster has no leader.
              description: muster has no leader, and serves no writes or linearizable reads.
              runbook: >-
                Run `muster why` to see which voters are missing. Start them with their data directories, or
                repair the network. If most voters are lost for good, see `muster recover --help`.

  - name: MusterNoLeader does not fire before the cluster is founded
    interval: 1m
    input_series:
      - series: etcd_server_has_leader{job="muster", namespace="a", instance="n1"}
        values: 0x90
      - series: muster_member{job="muster", namespace="a", instance="n1"}
        values: 0x90
    alert_rule_test:
      - {alertname: MusterNoLeader, eval_time: 2m, exp_alerts: []}

  - name: MusterQuorumAtRisk fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_voters_active{job="muster", cluster="a", instance="n1"}
        values: 2x90
      - series: muster_voters{job="muster", cluster="a", instance="n1"}
        values: 3x90
      - series: muster_voters_active{job="muster", cluster="b", instance="n1"}
        values: 4x90
      - series: muster_voters{job="muster", cluster="b", instance="n1"}
        values: 5x90
    alert_rule_test:
      - {alertname: MusterQuorumAtRisk, eval_time: 14m, exp_alerts: []}
      - alertname: MusterQuorumAtRisk
        eval_time: 16m
        exp_alerts: &MusterQuorumAtRisk
          - exp_labels: {job: muster, cluster: a, severity: critical}
            exp_annotations:
              summary: The cluster would not survive another failure.
              description: muster loses its quorum if one more voter fails.
              runbook: >-
                Do not restart any running member. Run `muster why`, and start the missing voters or add new
                members to replace them.

  - name: MusterQuorumAtRisk fires with three of five voters
    interval: 1m
    input_series:
      - series: muster_voters_active{job="muster", cluster="a", instance="n1"}
        values: 3x90
      - series: muster_voters{job="muster", cluster="a", instance="n1"}
        values: 5x90
      - series: muster_voters_active{job="muster", cluster="b", instance="n1"}
        values: 3x90
      - series: muster_voters{job="muster", cluster="b", instance="n1"}
        values: 3x90
    alert_rule_test:
      - {alertname: MusterQuorumAtRisk, eval_time: 16m, exp_alerts: *MusterQuorumAtRisk}

  - name: MusterQuorumAtRisk does not fire for a cluster of one member
    interval: 1m
    input_series:
      - series: muster_voters_active{job="muster", cluster="a", instance="n1"}
        values: 1x90
      - series: muster_voters{job="muster", cluster="a", instance="n1"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterQuorumAtRisk, eval_time: 16m, exp_alerts: []}

  - name: MusterMemberDown fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_peer_active{job="muster-a", instance="n1", name="n3"}
        values: 0x90
      - series: muster_peer_active{job="muster-a", instance="n1", name="n2"}
        values: 1x90
      - series: muster_peer_active{job="muster-b", instance="n1", name="n3"}
        values: 1x90
      - series: muster_peer_active{job="muster-b", instance="n1", name="n2"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterMemberDown, eval_time: 2m, exp_alerts: []}
      - alertname: MusterMemberDown
        eval_time: 4m
        exp_alerts: &MusterMemberDown
          - exp_labels: {job: muster-a, name: n3, severity: warning}
            exp_annotations:
              summary: A member does not respond to the leader.
              description: Member n3 of muster-a does not respond to the leader.
              runbook: >-
                Run `muster why`. Start the member, or repair the network to it. If its disk is lost, start it
                with an empty data directory and --join-only. If it is gone for good, replace it with a new member.

  - name: MusterMemberDown fires across a change of the leader
    interval: 1m
    input_series:
      - series: muster_peer_active{job="muster-a", instance="n1", name="n3"}
        values: 0 0 stale
      - series: muster_peer_active{job="muster-a", instance="n2", name="n3"}
        values: _ _ 0x9
    alert_rule_test:
      - {alertname: MusterMemberDown, eval_time: 4m, exp_alerts: *MusterMemberDown}

  - name: MusterScrapeFailing fires for the affected cluster
    interval: 1m
    input_series:
      - series: up{job="muster", namespace="a", instance="n1"}
        values: 0x90
      - series: up{job="muster", namespace="b", instance="n1"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterScrapeFailing, eval_time: 4m, exp_alerts: []}
      - alertname: MusterScrapeFailing
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, instance: n1, severity: warning}
            exp_annotations:
              summary: A member cannot be scraped.
              description: Prometheus cannot scrape n1 of muster.
              runbook: >-
                If the member runs, read the error on the Targets page of Prometheus, and check
                --listen-metrics and the TLS settings. If the member was removed, remove its target.

  - name: MusterNodeNotJoined fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_member{job="muster", cluster="a", instance="n1"}
        values: 0x90
      - series: muster_member{job="muster", cluster="b", instance="n1"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterNodeNotJoined, eval_time: 9m, exp_alerts: []}
      - alertname: MusterNodeNotJoined
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: muster, cluster: a, instance: n1, severity: warning}
            exp_annotations:
              summary: A node has not founded or joined a cluster.
              description: n1 of muster runs, but is not a member of a cluster.
              runbook: >-
                Run `muster why` against that node. It says what the node waits for and what ends the wait.

  - name: MusterClusterIDsDiffer fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_cluster_info{job="muster-a", instance="n1", id="x"}
        values: 1x90
      - series: muster_cluster_info{job="muster-a", instance="n2", id="y"}
        values: 1x90
      - series: muster_cluster_info{job="muster-b", instance="n1", id="x"}
        values: 1x90
      - series: muster_cluster_info{job="muster-b", instance="n2", id="x"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterClusterIDsDiffer, eval_time: 4m, exp_alerts: []}
      - alertname: MusterClusterIDsDiffer
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: muster-a, severity: critical}
            exp_annotations:
              summary: The members belong to different clusters.
              description: The targets of muster-a belong to different clusters, so clients may see different data.
              runbook: >-
                Compare `muster status` on all members. If the clusters are meant to be separate, give each
                its own job. Otherwise save a snapshot of each, and start the nodes of the wrong cluster with
                empty data directories.

  - name: MusterClusterConflict fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_cluster_conflict{job="muster", namespace="a", instance="n1"}
        values: 1x90
      - series: muster_cluster_conflict{job="muster", namespace="b", instance="n1"}
        values: 0x90
    alert_rule_test:
      - {alertname: MusterClusterConflict, eval_time: 0m, exp_alerts: []}
      - alertname: MusterClusterConflict
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, severity: critical}
            exp_annotations:
              summary: Nodes with one cluster name hold different histories.
              description: Nodes of muster belong to different clusters, or were restored from different snapshots.
              runbook: >-
                Run `muster why` on each node. Decide which data to keep, and start the other nodes with empty
                data directories. Save a snapshot of each cluster that has taken writes first.

  - name: MusterDataDiffers fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_data_differs{job="muster", namespace="a", instance="n1"}
        values: 1x90
      - series: muster_data_differs{job="muster", namespace="b", instance="n1"}
        values: 0x90
    alert_rule_test:
      - {alertname: MusterDataDiffers, eval_time: 0m, exp_alerts: []}
      - alertname: MusterDataDiffers
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, severity: critical}
            exp_annotations:
              summary: The data of the members differs.
              description: Members of muster return different data for the same revision.
              runbook: >-
                Run `muster why` to see which member differs. Stop it, and start it with an empty data directory.

  - name: MusterDataDiffers fires for a program that embeds the library
    interval: 1m
    input_series:
      - series: muster_why{job="muster", namespace="a", instance="n1", code="state_differs"}
        values: 1x90
      - series: muster_why{job="muster", namespace="b", instance="n1", code="apply_slow"}
        values: 1x90
    alert_rule_test:
      - alertname: MusterDataDiffers
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, severity: critical}
            exp_annotations:
              summary: The data of the members differs.
              description: Members of muster return different data for the same revision.
              runbook: >-
                Run `muster why` to see which member differs. Stop it, and start it with an empty data directory.

  - name: MusterFrequentLeaderChanges fires for the affected cluster
    interval: 1m
    input_series:
      - series: etcd_server_leader_changes_seen_total{job="muster", namespace="a", instance="n1"}
        values: 0+1x90
      - series: etcd_server_leader_changes_seen_total{job="muster", namespace="b", instance="n1"}
        values: 1+1x3 4x90
    alert_rule_test:
      - {alertname: MusterFrequentLeaderChanges, eval_time: 4m, exp_alerts: []}
      - alertname: MusterFrequentLeaderChanges
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, severity: warning}
            exp_annotations:
              summary: The leader changes often.
              description: The leader of muster changed more than 6 times in 15 minutes.
              runbook: >-
                Look for members that restart, lack CPU time or have slow disks. If round trips between
                members are long, raise --election-timeout and --heartbeat-interval.

  - name: MusterMemberLagging fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_peer_lag_entries{job="muster", cluster="a", instance="n1", name="n3"}
        values: 6000x90
      - series: muster_peer_active{job="muster", cluster="a", instance="n1", name="n3"}
        values: 1x90
      - series: muster_peer_lag_entries{job="muster", cluster="b", instance="n1", name="n3"}
        values: 4000x90
      - series: muster_peer_active{job="muster", cluster="b", instance="n1", name="n3"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterMemberLagging, eval_time: 14m, exp_alerts: []}
      - alertname: MusterMemberLagging
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: muster, cluster: a, name: n3, severity: warning}
            exp_annotations:
              summary: A member does not keep up with the leader.
              description: Member n3 of muster is more than 5000 log entries behind.
              runbook: >-
                Run `muster status`. If the member is receiving a snapshot, wait, or raise
                --snapshot-send-rate. Otherwise give the member a faster disk or network.

  - name: MusterMemberLagging does not fire for a member that is down
    interval: 1m
    input_series:
      - series: muster_peer_lag_entries{job="muster", cluster="a", instance="n1", name="n3"}
        values: 6000x90
      - series: muster_peer_active{job="muster", cluster="a", instance="n1", name="n3"}
        values: 0x90
    alert_rule_test:
      - {alertname: MusterMemberLagging, eval_time: 16m, exp_alerts: []}

  - name: MusterStandbyLagging fires for a standby that is away, across a change of leader
    interval: 1m
    input_series:
      - series: muster_member_lag_seconds{job="muster", instance="e1", zone="west", name="w1"}
        values: 0.3 60 stale
      - series: muster_member_lag_seconds{job="muster", instance="e2", zone="west", name="w1"}
        values: _ _ Inf Inf Inf
      - series: muster_member_lag_seconds{job="muster", instance="w2", zone="west", name="w2"}
        values: 0.6x4
    alert_rule_test:
      - {alertname: MusterStandbyLagging, eval_time: 2m, exp_alerts: []}
      - alertname: MusterStandbyLagging
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: muster, zone: west, name: w1, severity: warning}
            exp_annotations:
              summary: A member of a cluster with a standby region is behind or away.
              description: Member w1 of muster in zone west may lack more than 30 seconds of writes.
              runbook: >-
                Run `muster status` and `muster why`. Start the member, or repair or widen the link to it. If it is
                gone for good, run `muster remove`: a standby is never removed automatically.

  - name: MusterNetworkSlow does not fire for the link to a standby region
    interval: 1m
    input_series:
      - series: etcd_network_peer_round_trip_time_seconds_bucket{job="muster", instance="n1", To="3c", le="0.4096"}
        values: 0+100x90
      - series: etcd_network_peer_round_trip_time_seconds_bucket{job="muster", instance="n1", To="3c", le="+Inf"}
        values: 0+100x90
      - series: muster_peer_in_other_region{job="muster", instance="n1", To="3c"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterNetworkSlow, eval_time: 11m, exp_alerts: []}

  - name: MusterFewerCopies and MusterWritesRefused fire for the affected clusters
    interval: 1m
    input_series:
      - series: muster_why{job="muster-a", instance="n1", code="degraded"}
        values: 1x90
      - series: muster_why{job="muster-b", instance="n1", code="writes_refused"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterFewerCopies, eval_time: 0m, exp_alerts: []}
      - {alertname: MusterWritesRefused, eval_time: 0m, exp_alerts: []}
      - alertname: MusterFewerCopies
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: muster-a, severity: critical}
            exp_annotations:
              summary: Writes are on fewer disks than usual.
              description: muster-a lacks a member with data, or its witness confirms writes in place of one.
              runbook: >-
                Do not restart the leader. Run `muster why`, and start, replace or add a member as it says.
      - alertname: MusterWritesRefused
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: muster-b, severity: critical}
            exp_annotations:
              summary: The cluster takes no writes without a member with data.
              description: muster-b has too few current copies of its data, and waits for a member with data.
              runbook: >-
                Run `muster why`, and start the member that it names. The command also says what to do if that
                member is lost.

  - name: MusterMembershipPaused fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_why{job="muster-a", instance="n1", code="paused"}
        values: 1x90
      - series: muster_why{job="muster-b", instance="n1", code="standby"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterMembershipPaused, eval_time: 59m, exp_alerts: []}
      - alertname: MusterMembershipPaused
        eval_time: 61m
        exp_alerts:
          - exp_labels: {job: muster-a, severity: warning}
            exp_annotations:
              summary: Automatic membership changes are paused.
              description: muster-a does not replace failed voters, because membership changes are paused.
              runbook: >-
                Run `muster why` to see why they were paused, and `muster resume` when the work is done.

  - name: MusterAlarmRaised fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_why{job="muster", namespace="a", instance="n1", code="alarm_nospace"}
        values: 1x90
      - series: muster_why{job="muster", namespace="b", instance="n1", code="standby"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterAlarmRaised, eval_time: 0m, exp_alerts: []}
      - alertname: MusterAlarmRaised
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, code: alarm_nospace, severity: critical}
            exp_annotations:
              summary: An alarm is raised.
              description: muster refuses writes because of alarm_nospace.
              runbook: >-
                Run `muster why` to see which member is affected. For NOSPACE, delete keys and compact, or
                raise --quota-backend-bytes. For CORRUPT, take the steps that the command shows. Then run
                `muster alarm disarm`.

  - name: MusterPrefixQuotaNearlyReached fires once for the affected prefix
    interval: 1m
    input_series:
      - series: muster_prefix_quota_used_ratio{job="muster", instance="n1", prefix="/a/"}
        values: 0.85x90
      - series: muster_prefix_quota_used_ratio{job="muster", instance="n2", prefix="/a/"}
        values: 0.85x90
      - series: muster_prefix_quota_used_ratio{job="muster", instance="n1", prefix="/b/"}
        values: 0.75x90
    alert_rule_test:
      - {alertname: MusterPrefixQuotaNearlyReached, eval_time: 4m, exp_alerts: []}
      - alertname: MusterPrefixQuotaNearlyReached
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: muster, prefix: /a/, severity: warning}
            exp_annotations:
              summary: A prefix is close to its quota.
              description: A prefix of muster uses more than 80% of its quota.
              runbook: >-
                Run `muster quota list` and `muster du PREFIX`. Delete keys, or raise the limits with
                `muster quota set`.

  - name: MusterQuotaNearlyReached fires for the affected cluster
    interval: 1m
    input_series:
      - series: etcd_mvcc_db_total_size_in_use_in_bytes{job="muster", cluster="a", instance="n1"}
        values: 85x90
      - series: etcd_server_quota_backend_bytes{job="muster", cluster="a", instance="n1"}
        values: 100x90
      - series: etcd_mvcc_db_total_size_in_use_in_bytes{job="muster", cluster="b", instance="n1"}
        values: 75x90
      - series: etcd_server_quota_backend_bytes{job="muster", cluster="b", instance="n1"}
        values: 100x90
    alert_rule_test:
      - {alertname: MusterQuotaNearlyReached, eval_time: 9m, exp_alerts: []}
      - alertname: MusterQuotaNearlyReached
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: muster, cluster: a, instance: n1, severity: warning}
            exp_annotations:
              summary: The store is close to its quota.
              description: The store of n1 of muster uses more than 80% of its quota.
              runbook: >-
                Delete keys, compact the history (--auto-compaction-retention), or raise
                --quota-backend-bytes.

  - name: MusterQuotaNearlyReached does not fire without a quota
    interval: 1m
    input_series:
      - series: etcd_mvcc_db_total_size_in_use_in_bytes{job="muster", cluster="a", instance="n1"}
        values: 85x90
      - series: etcd_server_quota_backend_bytes{job="muster", cluster="a", instance="n1"}
        values: 100x90
      - series: muster_store_quota_bytes{job="muster", cluster="a", instance="n1"}
        values: Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf
    alert_rule_test:
      - {alertname: MusterQuotaNearlyReached, eval_time: 11m, exp_alerts: []}

  - name: MusterDiskSpaceLow fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_disk_free_bytes{job="muster-a", instance="n1"}
        values: 9x90
      - series: muster_disk_size_bytes{job="muster-a", instance="n1"}
        values: 100x90
      - series: muster_disk_free_bytes{job="muster-b", instance="n1"}
        values: 11x90
      - series: muster_disk_size_bytes{job="muster-b", instance="n1"}
        values: 100x90
    alert_rule_test:
      - {alertname: MusterDiskSpaceLow, eval_time: 9m, exp_alerts: []}
      - alertname: MusterDiskSpaceLow
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: muster-a, instance: n1, severity: warning}
            exp_annotations:
              summary: A disk is nearly full.
              description: Less than 10% of the disk of n1 of muster-a is free.
              runbook: >-
                Free some space or enlarge the volume. If the store keeps growing, compact its history
                (--auto-compaction-retention). Do not delete files in the data directory.

  - name: MusterDiskFull fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_why{job="muster", namespace="a", instance="n1", code="disk_full"}
        values: 1x90
      - series: muster_why{job="muster", namespace="b", instance="n1", code="standby"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterDiskFull, eval_time: 0m, exp_alerts: []}
      - alertname: MusterDiskFull
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, instance: n1, code: disk_full, severity: critical}
            exp_annotations:
              summary: A disk is full.
              description: n1 of muster accepts no writes, because its disk is full.
              runbook: >-
                Free some space or enlarge the volume. The member then continues by itself. Do not delete
                files in the data directory.

  - name: MusterDamageRepaired fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_why{job="muster", namespace="a", instance="n1", code="damage_repaired"}
        values: 1x90
      - series: muster_why{job="muster", namespace="b", instance="n1", code="standby"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterDamageRepaired, eval_time: 0m, exp_alerts: []}
      - alertname: MusterDamageRepaired
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, instance: n1, severity: warning}
            exp_annotations:
              summary: A member has repaired damaged files.
              description: n1 of muster has found damaged files in its data directory, and has repaired them.
              runbook: >-
                Run `muster why` against that member to see the file, and look for disk errors in the system's
                log. Replace the disk if the damage returns.

  - name: MusterDamageNotRepaired fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_why{job="muster", namespace="a", instance="n1", code="damage_needs_quorum"}
        values: 1x90
      - series: muster_why{job="muster", namespace="b", instance="n1", code="standby"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterDamageNotRepaired, eval_time: 4m, exp_alerts: []}
      - alertname: MusterDamageNotRepaired
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, instance: n1, severity: critical}
            exp_annotations:
              summary: A member has damaged files.
              description: n1 of muster has damaged files, and their repair has not finished.
              runbook: >-
                Run `muster why` against that member to see what the repair waits for. Do not delete its data
                directory, which may hold the last copy of some writes.

  - name: MusterDiskStalled fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_disk_stalled_seconds{job="muster", cluster="a", instance="n1"}
        values: 5+60x90
      - series: muster_apply_stalled_seconds{job="muster", cluster="a", instance="n1"}
        values: 0x90
      - series: muster_disk_stalled_seconds{job="muster", cluster="b", instance="n1"}
        values: 0x90
      - series: muster_apply_stalled_seconds{job="muster", cluster="b", instance="n1"}
        values: 0x90
    alert_rule_test:
      - {alertname: MusterDiskStalled, eval_time: 0m, exp_alerts: []}
      - alertname: MusterDiskStalled
        eval_time: 2m
        exp_alerts: &MusterDiskStalled
          - exp_labels: {job: muster, cluster: a, instance: n1, severity: critical}
            exp_annotations:
              summary: Writes to a disk do not finish.
              description: Writes to the log or the store of n1 of muster do not finish.
              runbook: >-
                Run `muster why` against that member, and look for disk errors in the system's log. If the
                disk is broken, start the member with an empty data directory on another disk.

  - name: MusterDiskStalled fires when only the store is stalled
    interval: 1m
    input_series:
      - series: muster_disk_stalled_seconds{job="muster", cluster="a", instance="n1"}
        values: 0x90
      - series: muster_apply_stalled_seconds{job="muster", cluster="a", instance="n1"}
        values: 5+60x90
      - series: muster_disk_stalled_seconds{job="muster", cluster="b", instance="n1"}
        values: 0x90
      - series: muster_apply_stalled_seconds{job="muster", cluster="b", instance="n1"}
        values: 0x90
    alert_rule_test:
      - {alertname: MusterDiskStalled, eval_time: 2m, exp_alerts: *MusterDiskStalled}

  - name: MusterDiskSlow fires for the affected cluster
    interval: 1m
    input_series:
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="muster-a", instance="n1", le="0.128"}
        values: 0+90x90
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="muster-a", instance="n1", le="0.512"}
        values: 0+100x90
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="muster-a", instance="n1", le="+Inf"}
        values: 0+100x90
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="muster-b", instance="n1", le="0.128"}
        values: 0+100x90
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="muster-b", instance="n1", le="0.512"}
        values: 0+100x90
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{job="muster-b", instance="n1", le="+Inf"}
        values: 0+100x90
    alert_rule_test:
      - {alertname: MusterDiskSlow, eval_time: 9m, exp_alerts: []}
      - alertname: MusterDiskSlow
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: muster-a, instance: n1, severity: warning}
            exp_annotations:
              summary: Syncs of the log are slow.
              description: More than 1% of the log syncs of n1 of muster-a take longer than 250 ms.
              runbook: >-
                Look for other programs that use the disk, and for a limit on the operations per second of the
                volume. Give the member an SSD of its own.

  - name: MusterSnapshotsFailing fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_why{job="muster", namespace="a", instance="n1", code="snapshot_failed"}
        values: 1x90
      - series: muster_why{job="muster", namespace="b", instance="n1", code="standby"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterSnapshotsFailing, eval_time: 9m, exp_alerts: []}
      - alertname: MusterSnapshotsFailing
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, instance: n1, code: snapshot_failed, severity: warning}
            exp_annotations:
              summary: A member cannot take a snapshot.
              description: n1 of muster cannot take a snapshot, so its log keeps growing.
              runbook: >-
                Run `muster why` against that member, and fix the error that it shows. The member retries by
                itself.

  - name: MusterRequestsFailing fires for the affected cluster
    interval: 1m
    input_series:
      - series: grpc_server_handled_total{job="muster", cluster="a", instance="n1", grpc_type="unary", grpc_service="etcdserverpb.KV", grpc_code="OK"}
        values: 0+94x90
      - series: grpc_server_handled_total{job="muster", cluster="a", instance="n1", grpc_type="unary", grpc_service="etcdserverpb.KV", grpc_code="Unavailable"}
        values: 0+6x90
      - series: grpc_server_handled_total{job="muster", cluster="b", instance="n1", grpc_type="unary", grpc_service="etcdserverpb.KV", grpc_code="OK"}
        values: 0+96x90
      - series: grpc_server_handled_total{job="muster", cluster="b", instance="n1", grpc_type="unary", grpc_service="etcdserverpb.KV", grpc_code="Unavailable"}
        values: 0+4x90
    alert_rule_test:
      - {alertname: MusterRequestsFailing, eval_time: 4m, exp_alerts: []}
      - alertname: MusterRequestsFailing
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: muster, cluster: a, severity: critical}
            exp_annotations:
              summary: Many requests fail.
              description: More than 5% of the requests for keys and leases to muster fail.
              runbook: >-
                Run `muster why`. The dashboard shows the codes: Unavailable usually means no leader or a
                timeout, and ResourceExhausted means overload, a full disk or the quota.

  - name: MusterRequestsFailing does not fire for errors of clients or ended streams
    interval: 1m
    input_series:
      - series: grpc_server_handled_total{job="muster", cluster="a", instance="n1", grpc_type="unary", grpc_service="etcdserverpb.KV", grpc_code="OK"}
        values: 0+1x90
      - series: grpc_server_handled_total{job="muster", cluster="a", instance="n1", grpc_type="unary", grpc_service="etcdserverpb.KV", grpc_code="PermissionDenied"}
        values: 0+9x90
      - series: grpc_server_handled_total{job="muster", cluster="a", instance="n1", grpc_type="bidi_stream", grpc_service="etcdserverpb.Lease", grpc_code="Unavailable"}
        values: 0+9x90
      - series: grpc_server_handled_total{job="muster", cluster="b", instance="n1", grpc_type="unary", grpc_service="etcdserverpb.KV", grpc_code="OK"}
        values: 0+1x90
      - series: grpc_server_handled_total{job="muster", cluster="b", instance="n1", grpc_type="unary", grpc_service="etcdserverpb.KV", grpc_code="PermissionDenied"}
        values: 0+0x90
      - series: grpc_server_handled_total{job="muster", cluster="b", instance="n1", grpc_type="bidi_stream", grpc_service="etcdserverpb.Lease", grpc_code="Unavailable"}
        values: 0+0x90
    alert_rule_test:
      - {alertname: MusterRequestsFailing, eval_time: 6m, exp_alerts: []}

  - name: MusterRequestsSlow fires for the affected cluster
    interval: 1m
    input_series:
      - series: etcd_server_request_duration_seconds_bucket{job="muster-a", instance="n1", type="Put", le="0.256"}
        values: 0+90x90
      - series: etcd_server_request_duration_seconds_bucket{job="muster-a", instance="n1", type="Put", le="1.024"}
        values: 0+100x90
      - series: etcd_server_request_duration_seconds_bucket{job="muster-a", instance="n1", type="Put", le="+Inf"}
        values: 0+100x90
      - series: etcd_server_request_duration_seconds_bucket{job="muster-b", instance="n1", type="Put", le="0.256"}
        values: 0+100x90
      - series: etcd_server_request_duration_seconds_bucket{job="muster-b", instance="n1", type="Put", le="1.024"}
        values: 0+100x90
      - series: etcd_server_request_duration_seconds_bucket{job="muster-b", instance="n1", type="Put", le="+Inf"}
        values: 0+100x90
    alert_rule_test:
      - {alertname: MusterRequestsSlow, eval_time: 9m, exp_alerts: []}
      - alertname: MusterRequestsSlow
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: muster-a, type: Put, severity: warning}
            exp_annotations:
              summary: Requests are slow.
              description: More than 1% of the Put requests to muster-a take longer than 500 ms.
              runbook: >-
                The members log slow requests. For writes, check log syncs and round trips on the dashboard.
                For reads, look for large ranges, or raise --cache-bytes. Traces show where the time is spent.

  - name: MusterNetworkSlow fires for the affected cluster
    interval: 1m
    input_series:
      - series: etcd_network_peer_round_trip_time_seconds_bucket{job="muster", namespace="a", instance="n1", To="3c", le="0.1024"}
        values: 0+50x90
      - series: etcd_network_peer_round_trip_time_seconds_bucket{job="muster", namespace="a", instance="n1", To="3c", le="0.4096"}
        values: 0+100x90
      - series: etcd_network_peer_round_trip_time_seconds_bucket{job="muster", namespace="a", instance="n1", To="3c", le="+Inf"}
        values: 0+100x90
      - series: etcd_network_peer_round_trip_time_seconds_bucket{job="muster", namespace="b", instance="n1", To="3c", le="0.1024"}
        values: 0+100x90
      - series: etcd_network_peer_round_trip_time_seconds_bucket{job="muster", namespace="b", instance="n1", To="3c", le="0.4096"}
        values: 0+100x90
      - series: etcd_network_peer_round_trip_time_seconds_bucket{job="muster", namespace="b", instance="n1", To="3c", le="+Inf"}
        values: 0+100x90
    alert_rule_test:
      - {alertname: MusterNetworkSlow, eval_time: 9m, exp_alerts: []}
      - alertname: MusterNetworkSlow
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, instance: n1, To: 3c, severity: warning}
            exp_annotations:
              summary: Round trips between members are slow.
              description: More than 10% of the round trips from n1 of muster to member 3c take longer than 200 ms.
              runbook: >-
                Check the network between the two members, and their CPU load. If they are far apart, set
                --election-timeout to at least ten round trips, and raise the threshold of this alert.

  - name: MusterCertificateExpiring fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_certificate_expiry_timestamp_seconds{job="muster", cluster="a", instance="n1", flag="tls-cert"}
        values: 518400x90
      - series: muster_certificate_expiry_timestamp_seconds{job="muster", cluster="b", instance="n1", flag="tls-cert"}
        values: 691200x90
    alert_rule_test:
      - {alertname: MusterCertificateExpiring, eval_time: 9m, exp_alerts: []}
      - alertname: MusterCertificateExpiring
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: muster, cluster: a, instance: n1, flag: tls-cert, severity: warning}
            exp_annotations:
              summary: A certificate expires within a week.
              description: The certificate in --tls-cert of n1 of muster expires within a week, or has expired.
              runbook: >-
                Replace the files of the key and the certificate. The member needs no restart. If your
                certificates are short-lived on purpose, lower the threshold of this alert.

  - name: MusterClientCertificateExpiring fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_client_certificates_expiring{job="muster", cluster="a", instance="n1"}
        values: 1x10 0x10
      - series: muster_client_certificates_expiring{job="muster", cluster="b", instance="n1"}
        values: 1 0x20
    alert_rule_test:
      - {alertname: MusterClientCertificateExpiring, eval_time: 4m, exp_alerts: []}
      - alertname: MusterClientCertificateExpiring
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: muster, cluster: a, instance: n1, severity: warning}
            exp_annotations:
              summary: A client's certificate is about to expire.
              description: A client of n1 of muster uses a certificate that is about to expire, or has just expired.
              runbook: >-
                `muster why` names the client. Run `muster cert renew` with its files, from a timer, and
                restart the client if it reads them only once.
      - {alertname: MusterClientCertificateExpiring, eval_time: 12m, exp_alerts: []}

  - name: MusterClocksDiffer fires for the affected cluster
    interval: 1m
    input_series:
      - series: muster_why{job="muster-a", instance="n1", code="clock_skew"}
        values: 1x90
      - series: muster_why{job="muster-b", instance="n1", code="standby"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterClocksDiffer, eval_time: 14m, exp_alerts: []}
      - alertname: MusterClocksDiffer
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: muster-a, severity: warning}
            exp_annotations:
              summary: The clocks of the members differ.
              description: The clocks of the members of muster-a differ by more than 500 ms.
              runbook: >-
                Run `muster why` to see which clock differs, and synchronize it with NTP. The data is safe,
                but certificates and the times in logs depend on the clocks.

  - name: MusterFileDescriptorsLow fires for the affected cluster
    interval: 1m
    input_series:
      - series: process_open_fds{job="muster", namespace="a", instance="n1"}
        values: 85x90
      - series: process_max_fds{job="muster", namespace="a", instance="n1"}
        values: 100x90
      - series: process_open_fds{job="muster", namespace="b", instance="n1"}
        values: 75x90
      - series: process_max_fds{job="muster", namespace="b", instance="n1"}
        values: 100x90
    alert_rule_test:
      - {alertname: MusterFileDescriptorsLow, eval_time: 9m, exp_alerts: []}
      - alertname: MusterFileDescriptorsLow
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, instance: n1, severity: warning}
            exp_annotations:
              summary: A member is running out of file descriptors.
              description: n1 of muster uses more than 80% of its file descriptors.
              runbook: >-
                Look for clients that do not close their connections, or raise the limit (LimitNOFILE in
                systemd).

  - name: MusterBackupFailing fires once for the affected cluster, and ends with the problem
    interval: 1m
    input_series:
      - series: muster_backup_problem{job="muster", namespace="a", instance="n1", code="backup_failing"}
        values: 1x59 0x30
      - series: muster_backup_problem{job="muster", namespace="a", instance="n2", code="backup_failing"}
        values: 1x59 0x30
      - series: muster_backup_problem{job="muster", namespace="b", instance="n1", code="backup_failing"}
        values: 0x90
      - series: muster_backup_problem{job="muster", namespace="b", instance="n1", code="backup_damaged"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterBackupFailing, eval_time: 9m, exp_alerts: []}
      - alertname: MusterBackupFailing
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, severity: warning}
            exp_annotations:
              summary: Backups fail.
              description: muster cannot write or verify its backups.
              runbook: >-
                Run `muster backup status` to see the error. Check that the target has room, and that every
                member has mounted it or has valid credentials. The cluster retries by itself.
      - {alertname: MusterBackupFailing, eval_time: 61m, exp_alerts: []}

  - name: MusterBackupOverdue fires once for the affected cluster, and ends with the problem
    interval: 1m
    input_series:
      - series: muster_backup_problem{job="muster", namespace="a", instance="n1", code="backup_overdue"}
        values: 1x59 0x30
      - series: muster_backup_problem{job="muster", namespace="a", instance="n2", code="backup_overdue"}
        values: 1x59 0x30
      - series: muster_backup_problem{job="muster", namespace="b", instance="n1", code="backup_overdue"}
        values: 0x90
      - series: muster_backup_problem{job="muster", namespace="b", instance="cut-off", code="backup_overdue"}
        values: 1x90
      - series: muster_backup_problem{job="muster", namespace="b", instance="n1", code="backup_damaged"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterBackupOverdue, eval_time: 14m, exp_alerts: []}
      - alertname: MusterBackupOverdue
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, severity: critical}
            exp_annotations:
              summary: The newest backup is too old.
              description: The backups of muster are older than their settings allow, so a restore would lose more data than planned.
              runbook: >-
                Run `muster backup status` to see the newest restore point and what holds up the next. Until
                backups work again, save a copy with `muster snapshot save`.
      - {alertname: MusterBackupOverdue, eval_time: 61m, exp_alerts: []}

  - name: MusterBackupDamaged fires once for the affected cluster, and ends with the problem
    interval: 1m
    input_series:
      - series: muster_backup_problem{job="muster", namespace="a", instance="n1", code="backup_damaged"}
        values: 1x59 0x30
      - series: muster_backup_problem{job="muster", namespace="a", instance="n2", code="backup_damaged"}
        values: 1x59 0x30
      - series: muster_backup_problem{job="muster", namespace="b", instance="n1", code="backup_damaged"}
        values: 0x90
      - series: muster_backup_problem{job="muster", namespace="b", instance="n1", code="backup_failing"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterBackupDamaged, eval_time: 0m, exp_alerts: []}
      - alertname: MusterBackupDamaged
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, severity: warning}
            exp_annotations:
              summary: Files of the backups are damaged or missing.
              description: Some moments of muster can no longer be restored, because files on the target are damaged or missing.
              runbook: >-
                The cluster takes a new full backup by itself. Run `muster backup status` to see the files,
                and find out what has changed them. Then run `muster backup dismiss`.
      - {alertname: MusterBackupDamaged, eval_time: 61m, exp_alerts: []}

  - name: MusterBackupNotSet fires once for the affected cluster, and ends with the problem
    interval: 1m
    input_series:
      - series: muster_backup_problem{job="muster", namespace="a", instance="n1", code="backup_not_set"}
        values: 1x59 stale
      - series: muster_backup_problem{job="muster", namespace="a", instance="n2", code="backup_not_set"}
        values: 1x59 stale
      - series: muster_backup_problem{job="muster", namespace="b", instance="n1", code="backup_damaged"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterBackupNotSet, eval_time: 29m, exp_alerts: []}
      - alertname: MusterBackupNotSet
        eval_time: 31m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, severity: warning}
            exp_annotations:
              summary: The configured backups are not in effect.
              description: A member of muster cannot apply the backup settings of its configuration.
              runbook: >-
                Run `muster why` to see the cause. Correct the settings or the target, or finish the upgrade
                of all members. The member retries by itself.
      - {alertname: MusterBackupNotSet, eval_time: 61m, exp_alerts: []}

  - name: MusterBackupNotShared fires once for the affected cluster, and ends with the problem
    interval: 1m
    input_series:
      - series: muster_backup_problem{job="muster", namespace="a", instance="n1", code="backup_not_shared"}
        values: 1x59 0x30
      - series: muster_backup_problem{job="muster", namespace="a", instance="n2", code="backup_not_shared"}
        values: 1x59 0x30
      - series: muster_backup_problem{job="muster", namespace="b", instance="n1", code="backup_damaged"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterBackupNotShared, eval_time: 9m, exp_alerts: []}
      - alertname: MusterBackupNotShared
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, severity: critical}
            exp_annotations:
              summary: The members do not share the target of the backups.
              description: The members of muster see different files at the target, so a restore from it may lack data.
              runbook: >-
                Run `muster backup status` to see which members differ, and mount the same share on all. If
                each is meant to have its own directory, run `muster backup set --separate-directories`.
      - {alertname: MusterBackupNotShared, eval_time: 61m, exp_alerts: []}

  - name: MusterBackupNotResumed fires once for the affected cluster, and ends with the problem
    interval: 1m
    input_series:
      - series: muster_backup_problem{job="muster", namespace="a", instance="n1", code="backup_not_resumed"}
        values: 1x59 0x30
      - series: muster_backup_problem{job="muster", namespace="a", instance="n2", code="backup_not_resumed"}
        values: 1x59 0x30
      - series: muster_backup_problem{job="muster", namespace="b", instance="n1", code="backup_damaged"}
        values: 1x90
    alert_rule_test:
      - {alertname: MusterBackupNotResumed, eval_time: 9m, exp_alerts: []}
      - alertname: MusterBackupNotResumed
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, severity: critical}
            exp_annotations:
              summary: A restored cluster takes no backups.
              description: muster was restored from a cluster that had backups, but takes none.
              runbook: >-
                Run `muster backup set --to TARGET`. If this cluster needs no backups, run `muster backup off`.
      - {alertname: MusterBackupNotResumed, eval_time: 61m, exp_alerts: []}

  - name: MusterAutoRestoreWouldFail fires if one member has the problem, and ends with it
    interval: 1m
    input_series:
      - series: muster_backup_problem{job="muster", namespace="a", instance="n1", code="auto_restore_would_fail"}
        values: 1x59 0x30
      - series: muster_backup_problem{job="muster", namespace="a", instance="n2", code="auto_restore_would_fail"}
        values: 0x90
    alert_rule_test:
      - {alertname: MusterAutoRestoreWouldFail, eval_time: 9m, exp_alerts: []}
      - alertname: MusterAutoRestoreWouldFail
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, severity: warning}
            exp_annotations:
              summary: The cluster would not restore itself after a loss.
              description: A member of muster could not restore the backups by itself.
              runbook: >-
                Run `muster why` for the cause, such as a missing key or a second series on the target.
      - {alertname: MusterAutoRestoreWouldFail, eval_time: 61m, exp_alerts: []}

  - name: MusterAuditRecordsLost fires after a loss, also one before the first scrape
    interval: 1m
    input_series:
      - series: muster_audit_records_lost_total{job="muster", namespace="a", instance="n1"}
        values: 0x29 7x60
      - series: muster_audit_records_lost_total{job="muster", namespace="b", instance="n1"}
        values: 3x90
      - series: process_start_time_seconds{job="muster", namespace="a", instance="n1"}
        values: 0x90
      - series: process_start_time_seconds{job="muster", namespace="b", instance="n1"}
        values: 0x90
    alert_rule_test:
      - alertname: MusterAuditRecordsLost
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: muster, namespace: b, instance: n1, severity: warning}
            exp_annotations: &lost
              summary: Records of the audit log were lost.
              description: n1 of muster has lost records of its audit log in the last 15 minutes.
              runbook: >-
                Run `muster why` against that member, or read its log, to see whether the file is full or too slow.
                When writing works again, the record RecordsLost states the gap.
      - {alertname: MusterAuditRecordsLost, eval_time: 29m, exp_alerts: []}
      - alertname: MusterAuditRecordsLost
        eval_time: 32m
        exp_alerts:
          - exp_labels: {job: muster, namespace: a, instance: n1, severity: warning}
            exp_annotations: *lost
      - {alertname: MusterAuditRecordsLost, eval_time: 50m, exp_alerts: []}
