// Package reasoncode has the codes of reasons and refusals.
package reasoncode

// The values of event.Reason.Code. They don't change between releases, but a later release may add
// codes. docs/reference/why.md has the text and the advice for each of them.
const (
	// Codes for a node that has not founded a cluster yet.
	SeedUnreachable         = "seed_unreachable"
	SeedRefuses             = "seed_refuses"
	SeedRemoved             = "seed_removed"
	SeedsDiffer             = "seeds_differ"
	ExpectDiffers           = "expect_differs"
	ClusterNameDiffers      = "cluster_name_differs"
	VersionDiffers          = "version_differs"
	SameNodeTwice           = "same_node_twice"
	SameName                = "same_name"
	SameAddress             = "same_address"
	NotASeed                = "not_a_seed"
	NoDataFounder           = "no_data_founder"
	OneSeed                 = "one_seed"
	WaitingForCoordinator   = "waiting_for_coordinator"
	WaitingForPromises      = "waiting_for_promises"
	WaitingForAcceptance    = "waiting_for_acceptance"
	FounderRefuses          = "founder_refuses"
	AcceptedGenesisBlocks   = "accepted_genesis_blocks"
	ConflictAcceptedGenesis = "conflict_accepted_genesis"
	SingleAfterAccept       = "single_after_accept"
	ConflictTwoClusters     = "conflict_two_clusters"
	ConflictFoundedAgain    = "conflict_founded_again"
	ClusterExists           = "cluster_exists"
	ClusterSilent           = "cluster_silent"
	RolledBack              = "rolled_back"
	StateUnreadable         = "state_unreadable"
	TooManyEligible         = "too_many_eligible"
	TooFewEligible          = "too_few_eligible"
	WaitingForFirstAnswer   = "waiting_for_first_answer"
	NotMutuallyVisible      = "not_mutually_visible"
	OthersFound             = "others_found"
	WaitingForHolder        = "waiting_for_holder"
	CoFounderMissing        = "co_founder_missing"
	JoinsOnly               = "joins_only"
	Pinned                  = "pinned"
	PinNamesAnotherCluster  = "pin_names_another_cluster"
	SeedPinned              = "seed_pinned"
	AbandonedGenesisExists  = "abandoned_genesis_exists"
	DiscoveryFailed         = "discovery_failed"
	DiscoveryFoundNothing   = "discovery_found_nothing"

	// Codes for a node that is joining a cluster.
	NoClusterFound   = "no_cluster_found"
	JoinPending      = "join_pending"
	RateLimited      = "rate_limited"
	JoinRefused      = "join_refused"
	NotApproved      = "not_approved"
	OpenPort         = "open_port"
	LogNotKept       = "log_not_kept"
	JoinsWait        = "joins_wait"
	WaitingForLeader = "waiting_for_leader"

	// Codes that explain why a member is not promoted or removed.
	Standby               = "standby"
	AnnouncedLearner      = "announced_learner"
	NeedsMember           = "needs_member"
	TwoVoters             = "two_voters"
	ReadReplica           = "read_replica"
	Degraded              = "degraded"
	WritesRefused         = "writes_refused"
	NeedsPair             = "needs_pair"
	Next                  = "next"
	NotActive             = "not_active"
	Stopping              = "stopping"
	NotStable             = "not_stable"
	CatchingUp            = "catching_up"
	ReceivingSnapshot     = "receiving_snapshot"
	WouldLoseQuorum       = "would_lose_quorum"
	SpreadWouldLoseQuorum = "spread_would_lose_quorum"
	ReplacesLiving        = "replaces_living"
	NameConflict          = "name_conflict"
	VoterStuck            = "voter_stuck"
	VoterSilent           = "voter_silent"
	VoterStalled          = "voter_stalled"
	VoterWiped            = "voter_wiped"
	NoStandby             = "no_standby"
	KeptForFloor          = "kept_for_floor"
	ZoneHasHalf           = "zone_has_half"
	RemovalWaits          = "removal_waits"
	LeaderZoneWaits       = "leader_zone_waits"
	LeaderZoneEmpty       = "leader_zone_empty"
	MoveWaits             = "move_waits"
	ChangePending         = "change_pending"
	Paused                = "paused"
	HeldByPause           = "held_by_pause"
	NoQuorum              = "no_quorum"
	Announced             = "announced"

	// Codes for planned membership changes.
	Promoting        = "promoting"
	Demoting         = "demoting"
	DemotingDead     = "demoting_dead"
	ReplacingDead    = "replacing_dead"
	SwappingWiped    = "swapping_wiped"
	SpreadingZones   = "spreading_zones"
	ReplacingWitness = "replacing_witness"
	MovingVotes      = "moving_votes"
	LearnerExpired   = "learner_expired"
	RemovingDead     = "removing_dead"
	RemovingWiped    = "removing_wiped"
	LeaderZone       = "leader_zone"
	AskedFor         = "asked_for"

	// Codes for refused membership changes.
	UnknownMember  = "unknown_member"
	AlreadyRemoved = "already_removed"
	LastVoter      = "last_voter"
	BelowFloor     = "below_floor"
	NotVoter       = "not_voter"
	NotLearner     = "not_learner"
	NotThere       = "not_there"
	IsLeader       = "is_leader"
	NotLeader      = "not_leader"
	NoCandidate    = "no_candidate"

	// Codes for a missing leader, and for broken connections between members.
	NoQuorumReachable = "no_quorum_reachable"
	NoLeader          = "no_leader"
	LeaderNotHeard    = "leader_not_heard"
	VoteSplit         = "vote_split"
	LogInDoubt        = "log_in_doubt"
	WitnessAhead      = "witness_ahead"
	PeerUnreachable   = "peer_unreachable"
	PeerJoining       = "peer_joining"
	PeerMoving        = "peer_moving"
	OneWayLink        = "one_way_link"
	LinkDown          = "link_down"
	ClockSkew         = "clock_skew"

	// Codes for nodes restored from a snapshot, and for nodes whose logs have diverged.
	RestoreWaitsForSeed     = "restore_waits_for_seed"
	WaitingForRestoredNode  = "waiting_for_restored_node"
	RestoredNodeMissing     = "restored_node_missing"
	ConflictSnapshotsDiffer = "conflict_snapshots_differ"
	ConflictRestoredNode    = "conflict_restored_node"
	RestoreBlocked          = "restore_blocked"
	ConflictReformedTwice   = "conflict_reformed_twice"
	ConflictLogsDiffer      = "conflict_logs_differ"
	DataDiffers             = "data_differs"

	// Alarms.
	AlarmNoSpace = "alarm_nospace"
	AlarmCorrupt = "alarm_corrupt"
	AlarmUnknown = "alarm_unknown"

	// Space and quotas by prefix.
	PrefixQuotaFull = "prefix_quota_full"
	StoreFilled     = "store_filled"

	// Codes for client requests that are delayed or not served.
	NotServing       = "not_serving"
	ResponsesWaiting = "responses_waiting"
	PasswordsWaiting = "passwords_waiting"
	RequestsQueued   = "requests_queued"
	WriteSlow        = "write_slow"
	ClientHeavy      = "client_heavy"
	ClientRefused    = "client_refused"

	// Client certificates and their authority.
	ClientCertificateExpiring = "client_certificate_expiring"
	RotationPending           = "rotation_pending"

	// File descriptors.
	DescriptorLimit = "descriptor_limit"

	// The audit log.
	AuditFailing = "audit_failing"

	// Codes for a node that founds no empty cluster because of backups, and for automatic restores.
	CheckingTarget       = "checking_target"
	TargetUnknown        = "target_unknown"
	BackupsExist         = "backups_exist"
	FoundingNeedsOrder   = "founding_needs_order"
	AutoRestoreWaits     = "auto_restore_waits"
	AutoRestoring        = "auto_restoring"
	AutoRestoreRefused   = "auto_restore_refused"
	AutoRestoreWouldFail = "auto_restore_would_fail"

	// Backups.
	BackupFailing    = "backup_failing"
	BackupOverdue    = "backup_overdue"
	BackupDamaged    = "backup_damaged"
	BackupNotSet     = "backup_not_set"
	BackupNotAllowed = "backup_not_allowed"
	BackupNotShared  = "backup_not_shared"
	BackupNotResumed = "backup_not_resumed"

	// Codes for a migration from etcd.
	Migrating           = "migrating"
	MigrationAborted    = "migration_aborted"
	MigrationDiffers    = "migration_differs"
	MigrationKeyMissing = "migration_key_missing"
	MigratedAway        = "migrated_away"

	// Refused connections.
	PeerRefuses           = "peer_refuses"
	PeerRefused           = "peer_refused"
	RemovedKnocks         = "removed_knocks"
	PeerRolledBack        = "peer_rolled_back"
	OtherNodeThere        = "other_node_there"
	TLSCertificateExpired = "tls_certificate_expired"
	TLSNotYetValid        = "tls_not_yet_valid"
	TLSUnknownAuthority   = "tls_unknown_authority"
	TLSCertificateRefused = "tls_certificate_refused"
	TLSExpected           = "tls_expected"
	TLSFiles              = "tls_files"
	TLSToken              = "tls_token"
	TLSClock              = "tls_clock"
	TLSPending            = "tls_pending"
	TokenPending          = "token_pending"
	TokenUnknown          = "token_unknown"
	WitnessHasSecrets     = "witness_has_secrets"
	WitnessNotJoined      = "witness_not_joined"
	WitnessNotDialled     = "witness_not_dialled"
	WitnessTokenRevoked   = "witness_token_revoked"

	// Snapshots and the disk.
	SnapshotSending     = "snapshot_sending"
	SnapshotReceiving   = "snapshot_receiving"
	SnapshotNotSent     = "snapshot_not_sent"
	SnapshotNotReceived = "snapshot_not_received"
	SnapshotFailed      = "snapshot_failed"
	SnapshotSlow        = "snapshot_slow"
	DiskStalled         = "disk_stalled"
	DiskLow             = "disk_low"
	DiskReserve         = "disk_reserve"
	DiskFull            = "disk_full"

	// The state machine.
	ApplySlow     = "apply_slow"
	ApplyStalled  = "apply_stalled"
	StateDiffers  = "state_differs"
	ReplayDiffers = "replay_differs"
	ClockNotUsed  = "clock_not_used"
	TimeAhead     = "time_ahead"

	// Damaged files.
	DamageRepairing     = "damage_repairing"
	DamageNeedsSnapshot = "damage_needs_snapshot"
	DamageNeedsQuorum   = "damage_needs_quorum"
	PeerDamaged         = "peer_damaged"
	DamageRepaired      = "damage_repaired"

	// The node has stopped.
	DiskFailed    = "disk_failed"
	DataDamaged   = "data_damaged"
	OldGeneration = "old_generation"
	Removed       = "removed"
	Stopped       = "stopped"
)

// Additional codes for a refused membership change. The code of a muster.RefusedError is one of these, or a value of
// event.Reason.Code.
const (
	PeerAddrTaken = "peer_addr_taken" // another member has the address, or is announced there
	IDTaken       = "id_taken"        // the ID that was drawn for an announced member is in use
	Invalid       = "invalid"         // the request is malformed or contradicts itself
)
