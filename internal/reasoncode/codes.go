// Package reasoncode has the severity of each reason, and constants for the codes of reasons and refusals that other
// packages use. Package diagnose has the texts.
package reasoncode

// These are values of event.Reason.Code, which don't change between releases. docs/reference/why.md lists all codes.
const (
	// Codes for a node that has not founded a cluster yet.
	SeedUnreachable         = "seed_unreachable"
	WaitingForCoordinator   = "waiting_for_coordinator"
	WaitingForPromises      = "waiting_for_promises"
	WaitingForAcceptance    = "waiting_for_acceptance"
	ConflictAcceptedGenesis = "conflict_accepted_genesis"
	ConflictTwoClusters     = "conflict_two_clusters"
	ConflictFoundedAgain    = "conflict_founded_again"
	ClusterExists           = "cluster_exists"
	RolledBack              = "rolled_back"

	// Codes for a node that is joining a cluster.
	JoinPending = "join_pending"
	RateLimited = "rate_limited"
	JoinRefused = "join_refused"
	NotApproved = "not_approved"
	JoinsWait   = "joins_wait"

	// Codes that explain why a member is not promoted or removed.
	AnnouncedLearner  = "announced_learner"
	ReadReplica       = "read_replica"
	WritesRefused     = "writes_refused"
	NotActive         = "not_active"
	Stopping          = "stopping"
	NotStable         = "not_stable"
	CatchingUp        = "catching_up"
	ReceivingSnapshot = "receiving_snapshot"
	WouldLoseQuorum   = "would_lose_quorum"
	ReplacesLiving    = "replaces_living"
	VoterSilent       = "voter_silent"
	VoterStalled      = "voter_stalled"
	VoterWiped        = "voter_wiped"
	NoStandby         = "no_standby"
	RemovalWaits      = "removal_waits"
	ChangePending     = "change_pending"
	NoQuorum          = "no_quorum"
	Announced         = "announced"
	WitnessNotJoined  = "witness_not_joined"
	Degraded          = "degraded"

	// Codes for refused membership changes.
	UnknownMember  = "unknown_member"
	AlreadyRemoved = "already_removed"
	LastVoter      = "last_voter"
	BelowFloor     = "below_floor"
	NotLearner     = "not_learner"
	NotThere       = "not_there"
	IsLeader       = "is_leader"
	NotLeader      = "not_leader"
	NoCandidate    = "no_candidate"

	// Codes for a missing leader, and for broken connections between members.
	NoQuorumReachable = "no_quorum_reachable"
	NoLeader          = "no_leader"
	LeaderSilent      = "leader_silent"
	VoteSplit         = "vote_split"
	LogInDoubt        = "log_in_doubt"
	WitnessAhead      = "witness_ahead"
	PeerUnreachable   = "peer_unreachable"
	PeerJoining       = "peer_joining"
	PeerMoving        = "peer_moving"
	OneWayLink        = "one_way_link"
	LinkDown          = "link_down"

	// Codes for nodes restored from a snapshot, and for nodes whose logs have diverged.
	ConflictSnapshotsDiffer = "conflict_snapshots_differ"
	ConflictRestoredNode    = "conflict_restored_node"
	ConflictReformedTwice   = "conflict_reformed_twice"
	ConflictLogsDiffer      = "conflict_logs_differ"
	DataDiffers             = "data_differs"

	// Alarms, and a migration from etcd.
	Migrating    = "migrating"
	AlarmNoSpace = "alarm_nospace"
	AlarmCorrupt = "alarm_corrupt"

	// Space and quotas by prefix.
	PrefixQuotaFull = "prefix_quota_full"
	StoreFilled     = "store_filled"

	// Codes for client requests that are delayed or not served.
	WriteSlow = "write_slow"

	// Codes for a node that founds no empty cluster because of backups, and for automatic restores.
	CheckingTarget       = "checking_target"
	AutoRestoreWouldFail = "auto_restore_would_fail"

	// Backups.
	BackupFailing    = "backup_failing"
	BackupOverdue    = "backup_overdue"
	BackupDamaged    = "backup_damaged"
	BackupNotSet     = "backup_not_set"
	BackupNotAllowed = "backup_not_allowed"
	BackupNotShared  = "backup_not_shared"
	BackupNotResumed = "backup_not_resumed"

	// Refused connections.
	PeerRefuses           = "peer_refuses"
	PeerRefused           = "peer_refused"
	PeerRolledBack        = "peer_rolled_back"
	OtherNodeThere        = "other_node_there"
	TLSCertificateExpired = "tls_certificate_expired"
	TLSNotYetValid        = "tls_not_yet_valid"
	TLSUnknownAuthority   = "tls_unknown_authority"
	TLSCertificateRefused = "tls_certificate_refused"
	TLSExpected           = "tls_expected"
	TLSFiles              = "tls_files"
	TLSToken              = "tls_token"
	TokenPending          = "token_pending"
	TokenUnknown          = "token_unknown"

	// Snapshots and the disk.
	SnapshotFailed = "snapshot_failed"
	DiskStalled    = "disk_stalled"
	DiskFull       = "disk_full"

	// The state machine.
	ApplyStalled = "apply_stalled"
	StateDiffers = "state_differs"

	// Damaged files.
	DamageNeedsSnapshot = "damage_needs_snapshot"
	DamageNeedsQuorum   = "damage_needs_quorum"
	PeerDamaged         = "peer_damaged"

	// The node has stopped.
	Stopped = "stopped"
)

// Additional codes for a refused membership change. The code of a muster.RefusedError is one of these, or a value of
// event.Reason.Code.
const (
	PeerAddrTaken = "peer_addr_taken" // another member has the address, or is announced there
	IDTaken       = "id_taken"        // the ID that was drawn for an announced member is in use
	Invalid       = "invalid"         // the request is malformed or contradicts itself
)
