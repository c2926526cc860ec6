package event

// The values of [Reason.Code]. They don't change between releases, but a later release may add
// codes. docs/reference/why.md has the text and the advice for each of them.
const (
	// Codes for a node that has not founded a cluster yet.
	CodeSeedUnreachable         = "seed_unreachable"
	CodeSeedRefuses             = "seed_refuses"
	CodeSeedRemoved             = "seed_removed"
	CodeSeedsDiffer             = "seeds_differ"
	CodeExpectDiffers           = "expect_differs"
	CodeClusterNameDiffers      = "cluster_name_differs"
	CodeVersionDiffers          = "version_differs"
	CodeSameNodeTwice           = "same_node_twice"
	CodeSameName                = "same_name"
	CodeSameAddress             = "same_address"
	CodeNotASeed                = "not_a_seed"
	CodeNoDataFounder           = "no_data_founder"
	CodeOneSeed                 = "one_seed"
	CodeWaitingForCoordinator   = "waiting_for_coordinator"
	CodeWaitingForPromises      = "waiting_for_promises"
	CodeWaitingForAcceptance    = "waiting_for_acceptance"
	CodeFounderRefuses          = "founder_refuses"
	CodeAcceptedGenesisBlocks   = "accepted_genesis_blocks"
	CodeConflictAcceptedGenesis = "conflict_accepted_genesis"
	CodeSingleAfterAccept       = "single_after_accept"
	CodeConflictTwoClusters     = "conflict_two_clusters"
	CodeConflictFoundedAgain    = "conflict_founded_again"
	CodeClusterExists           = "cluster_exists"
	CodeClusterSilent           = "cluster_silent"
	CodeRolledBack              = "rolled_back"
	CodeStateUnreadable         = "state_unreadable"
	CodeTooManyEligible         = "too_many_eligible"
	CodeTooFewEligible          = "too_few_eligible"
	CodeWaitingForFirstAnswer   = "waiting_for_first_answer"
	CodeNotMutuallyVisible      = "not_mutually_visible"
	CodeOthersFound             = "others_found"
	CodeWaitingForHolder        = "waiting_for_holder"
	CodeCoFounderMissing        = "co_founder_missing"
	CodeJoinsOnly               = "joins_only"
	CodePinned                  = "pinned"
	CodePinNamesAnotherCluster  = "pin_names_another_cluster"
	CodeSeedPinned              = "seed_pinned"
	CodeAbandonedGenesisExists  = "abandoned_genesis_exists"
	CodeDiscoveryFailed         = "discovery_failed"
	CodeDiscoveryFoundNothing   = "discovery_found_nothing"

	// Codes for a node that is joining a cluster.
	CodeNoClusterFound   = "no_cluster_found"
	CodeJoinPending      = "join_pending"
	CodeRateLimited      = "rate_limited"
	CodeJoinRefused      = "join_refused"
	CodeNotApproved      = "not_approved"
	CodeJoinOpen         = "join_open"
	CodeOpenPort         = "open_port"
	CodeLogNotKept       = "log_not_kept"
	CodeJoinsWait        = "joins_wait"
	CodeWaitingForLeader = "waiting_for_leader"

	// Codes that explain why a member is not promoted or removed.
	CodeStandby               = "standby"
	CodeAnnouncedLearner      = "announced_learner"
	CodeNeedsMember           = "needs_member"
	CodeTwoVoters             = "two_voters"
	CodeReadReplica           = "read_replica"
	CodeDegraded              = "degraded"
	CodeWritesRefused         = "writes_refused"
	CodeNeedsPair             = "needs_pair"
	CodeNext                  = "next"
	CodeNotActive             = "not_active"
	CodeStopping              = "stopping"
	CodeNotStable             = "not_stable"
	CodeCatchingUp            = "catching_up"
	CodeReceivingSnapshot     = "receiving_snapshot"
	CodeWouldLoseQuorum       = "would_lose_quorum"
	CodeSpreadWouldLoseQuorum = "spread_would_lose_quorum"
	CodeReplacesLiving        = "replaces_living"
	CodeNameConflict          = "name_conflict"
	CodeVoterStuck            = "voter_stuck"
	CodeVoterSilent           = "voter_silent"
	CodeVoterStalled          = "voter_stalled"
	CodeVoterWiped            = "voter_wiped"
	CodeNoStandby             = "no_standby"
	CodeKeptForFloor          = "kept_for_floor"
	CodeZoneHasHalf           = "zone_has_half"
	CodeRemovalWaits          = "removal_waits"
	CodeLeaderZoneWaits       = "leader_zone_waits"
	CodeLeaderZoneEmpty       = "leader_zone_empty"
	CodeMoveWaits             = "move_waits"
	CodeChangePending         = "change_pending"
	CodePaused                = "paused"
	CodeHeldByPause           = "held_by_pause"
	CodeNoQuorum              = "no_quorum"
	CodeAnnounced             = "announced"

	// Codes for planned membership changes.
	CodePromoting        = "promoting"
	CodeDemoting         = "demoting"
	CodeDemotingDead     = "demoting_dead"
	CodeReplacingDead    = "replacing_dead"
	CodeSwappingWiped    = "swapping_wiped"
	CodeSpreadingZones   = "spreading_zones"
	CodeReplacingWitness = "replacing_witness"
	CodeMovingVotes      = "moving_votes"
	CodeLearnerExpired   = "learner_expired"
	CodeRemovingDead     = "removing_dead"
	CodeRemovingWiped    = "removing_wiped"
	CodeLeaderZone       = "leader_zone"
	CodeAskedFor         = "asked_for"

	// Codes for refused membership changes.
	CodeUnknownMember  = "unknown_member"
	CodeAlreadyRemoved = "already_removed"
	CodeLastVoter      = "last_voter"
	CodeBelowFloor     = "below_floor"
	CodeNotVoter       = "not_voter"
	CodeNotLearner     = "not_learner"
	CodeNotThere       = "not_there"
	CodeIsLeader       = "is_leader"
	CodeNotLeader      = "not_leader"
	CodeNoCandidate    = "no_candidate"

	// Codes for a missing leader, and for broken connections between members.
	CodeNoQuorumReachable = "no_quorum_reachable"
	CodeNoLeader          = "no_leader"
	CodeLeaderNotHeard    = "leader_not_heard"
	CodeVoteSplit         = "vote_split"
	CodeLogInDoubt        = "log_in_doubt"
	CodeWitnessAhead      = "witness_ahead"
	CodePeerUnreachable   = "peer_unreachable"
	CodePeerJoining       = "peer_joining"
	CodePeerMoving        = "peer_moving"
	CodeOneWayLink        = "one_way_link"
	CodeLinkDown          = "link_down"
	CodeClockSkew         = "clock_skew"

	// Codes for nodes restored from a snapshot, and for nodes whose logs have diverged.
	CodeRestoreWaitsForSeed     = "restore_waits_for_seed"
	CodeWaitingForRestoredNode  = "waiting_for_restored_node"
	CodeRestoredNodeMissing     = "restored_node_missing"
	CodeConflictSnapshotsDiffer = "conflict_snapshots_differ"
	CodeConflictRestoredNode    = "conflict_restored_node"
	CodeRestoreBlocked          = "restore_blocked"
	CodeConflictReformedTwice   = "conflict_reformed_twice"
	CodeConflictLogsDiffer      = "conflict_logs_differ"
	CodeDataDiffers             = "data_differs"

	// Alarms.
	CodeAlarmNoSpace = "alarm_nospace"
	CodeAlarmCorrupt = "alarm_corrupt"
	CodeAlarmUnknown = "alarm_unknown"

	// Space and quotas by prefix.
	CodePrefixQuotaFull = "prefix_quota_full"
	CodeStoreFilled     = "store_filled"

	// Codes for client requests that are delayed or not served.
	CodeNotServing       = "not_serving"
	CodeResponsesWaiting = "responses_waiting"
	CodePasswordsWaiting = "passwords_waiting"
	CodeRequestsQueued   = "requests_queued"
	CodeWriteSlow        = "write_slow"
	CodeClientHeavy      = "client_heavy"
	CodeClientRefused    = "client_refused"

	// Client certificates and their authority.
	CodeClientCertificateExpiring = "client_certificate_expiring"
	CodeRotationPending           = "rotation_pending"

	// Upgrades.
	CodeStoreFormatPending = "store_format_pending"

	// File descriptors.
	CodeDescriptorLimit = "descriptor_limit"

	// The audit log.
	CodeAuditFailing = "audit_failing"

	// Codes for a node that founds no empty cluster because of backups, and for automatic restores.
	CodeCheckingTarget       = "checking_target"
	CodeTargetUnknown        = "target_unknown"
	CodeBackupsExist         = "backups_exist"
	CodeFoundingNeedsOrder   = "founding_needs_order"
	CodeAutoRestoreWaits     = "auto_restore_waits"
	CodeAutoRestoring        = "auto_restoring"
	CodeAutoRestoreRefused   = "auto_restore_refused"
	CodeAutoRestoreWouldFail = "auto_restore_would_fail"

	// Backups.
	CodeBackupFailing    = "backup_failing"
	CodeBackupOverdue    = "backup_overdue"
	CodeBackupDamaged    = "backup_damaged"
	CodeBackupNotSet     = "backup_not_set"
	CodeBackupNotAllowed = "backup_not_allowed"
	CodeBackupNotShared  = "backup_not_shared"
	CodeBackupNotResumed = "backup_not_resumed"

	// Codes for a migration from etcd.
	CodeMigrating           = "migrating"
	CodeMigrationAborted    = "migration_aborted"
	CodeMigrationDiffers    = "migration_differs"
	CodeMigrationKeyMissing = "migration_key_missing"
	CodeMigratedAway        = "migrated_away"

	// Refused connections.
	CodePeerRefuses           = "peer_refuses"
	CodePeerRefused           = "peer_refused"
	CodeRemovedKnocks         = "removed_knocks"
	CodePeerRolledBack        = "peer_rolled_back"
	CodeOtherNodeThere        = "other_node_there"
	CodeTLSCertificateExpired = "tls_certificate_expired"
	CodeTLSNotYetValid        = "tls_not_yet_valid"
	CodeTLSUnknownAuthority   = "tls_unknown_authority"
	CodeTLSCertificateRefused = "tls_certificate_refused"
	CodeTLSExpected           = "tls_expected"
	CodeTLSFiles              = "tls_files"
	CodeTLSToken              = "tls_token"
	CodeTLSClock              = "tls_clock"
	CodeTLSPending            = "tls_pending"
	CodeTokenPending          = "token_pending"
	CodeTokenUnknown          = "token_unknown"
	CodeWitnessHasSecrets     = "witness_has_secrets"
	CodeWitnessNotJoined      = "witness_not_joined"
	CodeWitnessNotDialled     = "witness_not_dialled"
	CodeWitnessTokenRevoked   = "witness_token_revoked"

	// Snapshots and the disk.
	CodeSnapshotSending     = "snapshot_sending"
	CodeSnapshotReceiving   = "snapshot_receiving"
	CodeSnapshotNotSent     = "snapshot_not_sent"
	CodeSnapshotNotReceived = "snapshot_not_received"
	CodeSnapshotFailed      = "snapshot_failed"
	CodeSnapshotSlow        = "snapshot_slow"
	CodeDiskStalled         = "disk_stalled"
	CodeDiskLow             = "disk_low"
	CodeDiskReserve         = "disk_reserve"
	CodeDiskFull            = "disk_full"

	// The state machine.
	CodeApplySlow     = "apply_slow"
	CodeApplyStalled  = "apply_stalled"
	CodeStateDiffers  = "state_differs"
	CodeReplayDiffers = "replay_differs"
	CodeClockNotUsed  = "clock_not_used"
	CodeTimeAhead     = "time_ahead"

	// Damaged files.
	CodeDamageRepairing     = "damage_repairing"
	CodeDamageNeedsSnapshot = "damage_needs_snapshot"
	CodeDamageNeedsQuorum   = "damage_needs_quorum"
	CodePeerDamaged         = "peer_damaged"
	CodeDamageRepaired      = "damage_repaired"

	// The node has stopped.
	CodeDiskFailed    = "disk_failed"
	CodeDataDamaged   = "data_damaged"
	CodeOldGeneration = "old_generation"
	CodeRemoved       = "removed"
	CodeStopped       = "stopped"
)

// Additional codes for a refused membership change. The code of a muster.RefusedError is one of these, or a value of
// [Reason.Code].
const (
	CodePeerAddrTaken = "peer_addr_taken" // another member has the address, or is announced there
	CodeIDTaken       = "id_taken"        // the ID that was drawn for an announced member is in use
	CodeInvalid       = "invalid"         // the request is malformed or contradicts itself
)
