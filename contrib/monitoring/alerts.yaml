# Prometheus alerts for muster. The annotation "runbook" of each alert says what to do.
#
# The rules select jobs with "muster" in their name. Targets count as one cluster if they
# agree in the labels job, namespace and cluster. The last two labels are optional.
groups:
  - name: muster
    rules:
      - alert: MusterClusterDown
        expr: |
          group by (cluster, namespace, job) (max_over_time(up{job=~".*muster.*"}[1h]))
          unless
          group by (cluster, namespace, job) (up{job=~".*muster.*"} == 1)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: No member of the cluster can be scraped.
          description: "Prometheus reaches no member of {{ $labels.job }}."
          runbook: >-
            Run `muster status`. If it works, repair the connection from Prometheus to the members. Otherwise
            start the members with their data directories. If you deleted the cluster, the alert ends after an
            hour.

      - alert: MusterNoLeader
        expr: |
          max by (cluster, namespace, job) (
            etcd_server_has_leader{job=~".*muster.*"} and muster_member{job=~".*muster.*"} == 1
          ) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The cluster has no leader.
          description: "{{ $labels.job }} has no leader, and serves no writes or linearizable reads."
          runbook: >-
            Run `muster why` to see which voters are missing. Start them with their data directories, or
            repair the network. If most voters are lost for good, see `muster recover --help`.

      - alert: MusterQuorumAtRisk
        expr: |
          max by (cluster, namespace, job) (
            muster_voters_active{job=~".*muster.*"} < muster_voters{job=~".*muster.*"}
            and
            muster_voters_active{job=~".*muster.*"} - 1 <= muster_voters{job=~".*muster.*"} / 2
          )
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: The cluster would not survive another failure.
          description: "{{ $labels.job }} loses its quorum if one more voter fails."
          runbook: >-
            Do not restart any running member. Run `muster why`, and start the missing voters or add new
            members to replace them.

      - alert: MusterFewerCopies
        expr: |
          group by (cluster, namespace, job) (muster_why{job=~".*muster.*", code="degraded"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Writes are on fewer disks than usual.
          description: "{{ $labels.job }} lacks a member with data, or its witness confirms writes in place of one."
          runbook: >-
            Do not restart the leader. Run `muster why`, and start, replace or add a member as it says.

      - alert: MusterWritesRefused
        expr: |
          group by (cluster, namespace, job) (muster_why{job=~".*muster.*", code=~"writes_refused|witness_ahead"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The cluster takes no writes without a member with data.
          description: "{{ $labels.job }} has too few current copies of its data, and waits for a member with data."
          runbook: >-
            Run `muster why`, and start the member that it names. The command also says what to do if that
            member is lost.

      - alert: MusterMemberDown
        expr: |
          max by (cluster, namespace, job, name) (muster_peer_active{job=~".*muster.*"}) == 0
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: A member does not respond to the leader.
          description: "Member {{ $labels.name }} of {{ $labels.job }} does not respond to the leader."
          runbook: >-
            Run `muster why`. Start the member, or repair the network to it. If its disk is lost, start it
            with an empty data directory and --join-only. If it is gone for good, replace it with a new member.

      - alert: MusterScrapeFailing
        expr: |
          up{job=~".*muster.*"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A member cannot be scraped.
          description: "Prometheus cannot scrape {{ $labels.instance }} of {{ $labels.job }}."
          runbook: >-
            If the member runs, read the error on the Targets page of Prometheus, and check --listen-metrics
            and the TLS settings. If the member was removed, remove its target.

      - alert: MusterNodeNotJoined
        expr: |
          muster_member{job=~".*muster.*"} == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A node has not founded or joined a cluster.
          description: "{{ $labels.instance }} of {{ $labels.job }} runs, but is not a member of a cluster."
          runbook: >-
            Run `muster why` against that node. It says what the node waits for and what ends the wait.

      - alert: MusterClusterIDsDiffer
        expr: |
          count by (cluster, namespace, job) (
            group by (cluster, namespace, job, id) (muster_cluster_info{job=~".*muster.*"})
          ) > 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The members belong to different clusters.
          description: "The targets of {{ $labels.job }} belong to different clusters, so clients may see different data."
          runbook: >-
            Compare `muster status` on all members. If the clusters are meant to be separate, give each its
            own job. Otherwise save a snapshot of each, and start the nodes of the wrong cluster with empty
            data directories.

      - alert: MusterClusterConflict
        expr: |
          group by (cluster, namespace, job) (muster_cluster_conflict{job=~".*muster.*"} == 1)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Nodes with one cluster name hold different histories.
          description: "Nodes of {{ $labels.job }} belong to different clusters, or were restored from different snapshots."
          runbook: >-
            Run `muster why` on each node. Decide which data to keep, and start the other nodes with empty
            data directories. Save a snapshot of each cluster that has taken writes first.

      - alert: MusterDataDiffers
        expr: |
          group by (cluster, namespace, job) (
            muster_data_differs{job=~".*muster.*"} == 1 or muster_why{job=~".*muster.*", code="state_differs"} > 0
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The data of the members differs.
          description: "Members of {{ $labels.job }} return different data for the same revision."
          runbook: >-
            Run `muster why` to see which member differs. Stop it, and start it with an empty data directory.

      - alert: MusterFrequentLeaderChanges
        expr: |
          max by (cluster, namespace, job) (increase(etcd_server_leader_changes_seen_total{job=~".*muster.*"}[15m])) > 6
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The leader changes often.
          description: "The leader of {{ $labels.job }} changed more than 6 times in 15 minutes."
          runbook: >-
            Look for members that restart, lack CPU time or have slow disks. If round trips between members
            are long, raise --election-timeout and --heartbeat-interval.

      - alert: MusterMemberLagging
        expr: |
          max by (cluster, namespace, job, name) (
            muster_peer_lag_entries{job=~".*muster.*"} and muster_peer_active{job=~".*muster.*"} == 1
          ) > 5000
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A member does not keep up with the leader.
          description: "Member {{ $labels.name }} of {{ $labels.job }} is more than 5000 log entries behind."
          runbook: >-
            Run `muster status`. If the member is receiving a snapshot, wait, or raise --snapshot-send-rate.
            Otherwise give the member a faster disk or network.

      # The leader and the member itself each report an upper bound, which also grows while the member is away.
      - alert: MusterStandbyLagging
        expr: |
          min by (cluster, namespace, job, zone, name) (muster_member_lag_seconds{job=~".*muster.*"}) > 30
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A member of a cluster with a standby region is behind or away.
          description: "Member {{ $labels.name }} of {{ $labels.job }} in zone {{ $labels.zone }} may lack more than 30 seconds of writes."
          runbook: >-
            Run `muster status` and `muster why`. Start the member, or repair or widen the link to it. If it is
            gone for good, run `muster remove`: a standby is never removed automatically.

      - alert: MusterMembershipPaused
        expr: |
          group by (cluster, namespace, job) (muster_why{job=~".*muster.*", code="paused"})
        for: 60m
        labels:
          severity: warning
        annotations:
          summary: Automatic membership changes are paused.
          description: "{{ $labels.job }} does not replace failed voters, because membership changes are paused."
          runbook: >-
            Run `muster why` to see why they were paused, and `muster resume` when the work is done.

      - alert: MusterAlarmRaised
        expr: |
          group by (cluster, namespace, job, code) (muster_why{job=~".*muster.*", code=~"alarm_nospace|alarm_corrupt|alarm_unknown"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: An alarm is raised.
          description: "{{ $labels.job }} refuses writes because of {{ $labels.code }}."
          runbook: >-
            Run `muster why` to see which member is affected. For NOSPACE, delete keys and compact, or raise
            --quota-backend-bytes. For CORRUPT, take the steps that the command shows. Then run `muster alarm
            disarm`.

      - alert: MusterQuotaNearlyReached
        expr: |
          etcd_mvcc_db_total_size_in_use_in_bytes{job=~".*muster.*"}
          / (muster_store_quota_bytes{job=~".*muster.*"} or etcd_server_quota_backend_bytes{job=~".*muster.*"}) > 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The store is close to its quota.
          description: "The store of {{ $labels.instance }} of {{ $labels.job }} uses more than 80% of its quota."
          runbook: >-
            Delete keys, compact the history (--auto-compaction-retention), or raise --quota-backend-bytes.

      - alert: MusterPrefixQuotaNearlyReached
        expr: |
          max by (cluster, namespace, job, prefix) (muster_prefix_quota_used_ratio{job=~".*muster.*"}) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A prefix is close to its quota.
          description: "A prefix of {{ $labels.job }} uses more than 80% of its quota."
          runbook: >-
            Run `muster quota list` and `muster du PREFIX`. Delete keys, or raise the limits with
            `muster quota set`.

      - alert: MusterDiskSpaceLow
        expr: |
          muster_disk_free_bytes{job=~".*muster.*"} / muster_disk_size_bytes{job=~".*muster.*"} < 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A disk is nearly full.
          description: "Less than 10% of the disk of {{ $labels.instance }} of {{ $labels.job }} is free."
          runbook: >-
            Free some space or enlarge the volume. If the store keeps growing, compact its history
            (--auto-compaction-retention). Do not delete files in the data directory.

      - alert: MusterDiskFull
        expr: |
          muster_why{job=~".*muster.*", code="disk_full"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A disk is full.
          description: "{{ $labels.instance }} of {{ $labels.job }} accepts no writes, because its disk is full."
          runbook: >-
            Free some space or enlarge the volume. The member then continues by itself. Do not delete files in
            the data directory.

      - alert: MusterDiskStalled
        expr: |
          muster_disk_stalled_seconds{job=~".*muster.*"} > 0
          or
          muster_apply_stalled_seconds{job=~".*muster.*"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Writes to a disk do not finish.
          description: "Writes to the log or the store of {{ $labels.instance }} of {{ $labels.job }} do not finish."
          runbook: >-
            Run `muster why` against that member, and look for disk errors in the system's log. If the disk is
            broken, start the member with an empty data directory on another disk.

      - alert: MusterDamageRepaired
        expr: |
          max by (cluster, namespace, job, instance) (muster_why{job=~".*muster.*", code="damage_repaired"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A member has repaired damaged files.
          description: "{{ $labels.instance }} of {{ $labels.job }} has found damaged files in its data directory, and has repaired them."
          runbook: >-
            Run `muster why` against that member to see the file, and look for disk errors in the system's
            log. Replace the disk if the damage returns.

      - alert: MusterDamageNotRepaired
        expr: |
          max by (cluster, namespace, job, instance) (muster_why{job=~".*muster.*", code=~"damage_repairing|damage_needs_snapshot|damage_needs_quorum"}) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A member has damaged files.
          description: "{{ $labels.instance }} of {{ $labels.job }} has damaged files, and their repair has not finished."
          runbook: >-
            Run `muster why` against that member to see what the repair waits for. Do not delete its data
            directory, which may hold the last copy of some writes.

      - alert: MusterDiskSlow
        expr: |
          histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*muster.*"}[5m])) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Syncs of the log are slow.
          description: "More than 1% of the log syncs of {{ $labels.instance }} of {{ $labels.job }} take longer than 250 ms."
          runbook: >-
            Look for other programs that use the disk, and for a limit on the operations per second of the
            volume. Give the member an SSD of its own.

      - alert: MusterSnapshotsFailing
        expr: |
          muster_why{job=~".*muster.*", code=~"snapshot_failed|snapshot_slow"} > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A member cannot take a snapshot.
          description: "{{ $labels.instance }} of {{ $labels.job }} cannot take a snapshot, so its log keeps growing."
          runbook: >-
            Run `muster why` against that member, and fix the error that it shows. The member retries by
            itself.

      - alert: MusterBackupFailing
        expr: |
          group by (cluster, namespace, job) (muster_backup_problem{job=~".*muster.*", code="backup_failing"} > 0)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Backups fail.
          description: "{{ $labels.job }} cannot write or verify its backups."
          runbook: >-
            Run `muster backup status` to see the error. Check that the target has room, and that every member
            has mounted it or has valid credentials. The cluster retries by itself.

      # All members must agree, because a member that is cut off does not learn of new backups.
      - alert: MusterBackupOverdue
        expr: |
          min by (cluster, namespace, job) (muster_backup_problem{job=~".*muster.*", code="backup_overdue"}) > 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: The newest backup is too old.
          description: "The backups of {{ $labels.job }} are older than their settings allow, so a restore would lose more data than planned."
          runbook: >-
            Run `muster backup status` to see the newest restore point and what holds up the next. Until
            backups work again, save a copy with `muster snapshot save`.

      - alert: MusterBackupDamaged
        expr: |
          group by (cluster, namespace, job) (muster_backup_problem{job=~".*muster.*", code="backup_damaged"} > 0)
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Files of the backups are damaged or missing.
          description: "Some moments of {{ $labels.job }} can no longer be restored, because files on the target are damaged or missing."
          runbook: >-
            The cluster takes a new full backup by itself. Run `muster backup status` to see the files, and
            find out what has changed them. Then run `muster backup dismiss`.

      - alert: MusterBackupNotSet
        expr: |
          group by (cluster, namespace, job) (muster_backup_problem{job=~".*muster.*", code="backup_not_set"} > 0)
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The configured backups are not in effect.
          description: "A member of {{ $labels.job }} cannot apply the backup settings of its configuration."
          runbook: >-
            Run `muster why` to see the cause. Correct the settings or the target, or finish the upgrade of
            all members. The member retries by itself.

      - alert: MusterBackupNotShared
        expr: |
          group by (cluster, namespace, job) (muster_backup_problem{job=~".*muster.*", code="backup_not_shared"} > 0)
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: The members do not share the target of the backups.
          description: "The members of {{ $labels.job }} see different files at the target, so a restore from it may lack data."
          runbook: >-
            Run `muster backup status` to see which members differ, and mount the same share on all. If each is
            meant to have its own directory, run `muster backup set --separate-directories`.

      - alert: MusterBackupNotResumed
        expr: |
          group by (cluster, namespace, job) (muster_backup_problem{job=~".*muster.*", code="backup_not_resumed"} > 0)
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: A restored cluster takes no backups.
          description: "{{ $labels.job }} was restored from a cluster that had backups, but takes none."
          runbook: >-
            Run `muster backup set --to TARGET`. If this cluster needs no backups, run `muster backup off`.

      - alert: MusterAutoRestoreWouldFail
        expr: |
          group by (cluster, namespace, job) (muster_backup_problem{job=~".*muster.*", code="auto_restore_would_fail"} > 0)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The cluster would not restore itself after a loss.
          description: "A member of {{ $labels.job }} could not restore the backups by itself."
          runbook: >-
            Run `muster why` for the cause, such as a missing key or a second series on the target.

      - alert: MusterRequestsFailing
        expr: |
          sum by (cluster, namespace, job) (rate(grpc_server_handled_total{
            job=~".*muster.*", grpc_type="unary", grpc_service=~"etcdserverpb.(KV|Lease)",
            grpc_code=~"Unknown|Internal|Unavailable|DataLoss|DeadlineExceeded|ResourceExhausted"
          }[5m]))
          /
          sum by (cluster, namespace, job) (rate(grpc_server_handled_total{
            job=~".*muster.*", grpc_type="unary", grpc_service=~"etcdserverpb.(KV|Lease)"
          }[5m])) > 0.05
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Many requests fail.
          description: "More than 5% of the requests for keys and leases to {{ $labels.job }} fail."
          runbook: >-
            Run `muster why`. The dashboard shows the codes: Unavailable usually means no leader or a timeout,
            and ResourceExhausted means overload, a full disk or the quota.

      - alert: MusterRequestsSlow
        expr: |
          histogram_quantile(0.99, sum by (cluster, namespace, job, type, le) (rate(etcd_server_request_duration_seconds_bucket{
            job=~".*muster.*", type=~"Range|ReadonlyTxn|Put|DeleteRange|Txn"
          }[5m]))) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Requests are slow.
          description: "More than 1% of the {{ $labels.type }} requests to {{ $labels.job }} take longer than 500 ms."
          runbook: >-
            The members log slow requests. For writes, check log syncs and round trips on the dashboard. For
            reads, look for large ranges, or raise --cache-bytes. Traces show where the time is spent.

      - alert: MusterNetworkSlow
        expr: |
          histogram_quantile(0.9, rate(etcd_network_peer_round_trip_time_seconds_bucket{job=~".*muster.*"}[5m])) > 0.2
          unless muster_peer_in_other_region{job=~".*muster.*"} == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Round trips between members are slow.
          description: "More than 10% of the round trips from {{ $labels.instance }} of {{ $labels.job }} to member {{ $labels.To }} take longer than 200 ms."
          runbook: >-
            Check the network between the two members, and their CPU load. If they are far apart, set
            --election-timeout to at least ten round trips, and raise the threshold of this alert.

      - alert: MusterCertificateExpiring
        expr: |
          muster_certificate_expiry_timestamp_seconds{job=~".*muster.*"} - time() < 7 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A certificate expires within a week.
          description: "The certificate in --{{ $labels.flag }} of {{ $labels.instance }} of {{ $labels.job }} expires within a week, or has expired."
          runbook: >-
            Replace the files of the key and the certificate. The member needs no restart. If your
            certificates are short-lived on purpose, lower the threshold of this alert.

      - alert: MusterClientCertificateExpiring
        expr: |
          muster_client_certificates_expiring{job=~".*muster.*"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A client's certificate is about to expire.
          description: "A client of {{ $labels.instance }} of {{ $labels.job }} uses a certificate that is about to expire, or has just expired."
          runbook: >-
            `muster why` names the client. Run `muster cert renew` with its files, from a timer, and
            restart the client if it reads them only once.

      - alert: MusterAuditRecordsLost
        expr: |
          increase(muster_audit_records_lost_total{job=~".*muster.*"}[15m]) > 0
          or (muster_audit_records_lost_total{job=~".*muster.*"} > 0
            and time() - process_start_time_seconds{job=~".*muster.*"} < 900)
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Records of the audit log were lost.
          description: "{{ $labels.instance }} of {{ $labels.job }} has lost records of its audit log in the last 15 minutes."
          runbook: >-
            Run `muster why` against that member, or read its log, to see whether the file is full or too slow.
            When writing works again, the record RecordsLost states the gap.

      - alert: MusterClocksDiffer
        expr: |
          group by (cluster, namespace, job) (muster_why{job=~".*muster.*", code="clock_skew"})
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The clocks of the members differ.
          description: "The clocks of the members of {{ $labels.job }} differ by more than 500 ms."
          runbook: >-
            Run `muster why` to see which clock differs, and synchronize it with NTP. The data is safe, but
            certificates and the times in logs depend on the clocks.

      - alert: MusterFileDescriptorsLow
        expr: |
          process_open_fds{job=~".*muster.*"} / process_max_fds{job=~".*muster.*"} > 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A member is running out of file descriptors.
          description: "{{ $labels.instance }} of {{ $labels.job }} uses more than 80% of its file descriptors."
          runbook: >-
            Look for clients that do not close their connections, or raise the limit (LimitNOFILE in systemd).
