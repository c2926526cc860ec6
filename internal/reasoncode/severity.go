package reasoncode

import (
	"strings"
	"sync"
)

// These are the values of event.Severity. Package event documents their meaning.
const (
	Info     = "info"
	Warning  = "warning"
	Critical = "critical"
)

// bySeverity lists every code. A test of package diagnose checks that none is missing.
//
// A critical reason stops a rolling restart, so a state that a restart or an upgrade ends must not be critical. Nor may
// a stranger cause one, which is why a refused connection is only a warning. If the refused node is a member, it also
// fails to respond, and that is critical.
var bySeverity = map[string]string{
	Info: `
		already_removed announced_learner asked_for auto_restoring below_floor catching_up change_pending
		checking_target demoting demoting_dead is_leader join_pending joins_wait kept_for_floor last_voter leader_zone
		learner_expired moving_votes next no_candidate not_a_seed not_leader not_learner not_stable not_there
		not_voter others_found promoting rate_limited read_replica receiving_snapshot removing_dead removing_wiped
		replacing_dead replacing_witness snapshot_receiving snapshot_sending spreading_zones standby swapping_wiped
		unknown_member waiting_for_acceptance waiting_for_coordinator waiting_for_first_answer waiting_for_promises
		waiting_for_restored_node change_planned`,
	Warning: `
		announced apply_slow audit_failing auto_restore_waits auto_restore_would_fail backup_damaged backup_failing
		backup_not_allowed backup_not_resumed backup_not_set backup_not_shared backup_overdue
		client_certificate_expiring client_heavy client_refused clock_not_used clock_skew damage_repaired
		descriptor_limit discovery_failed discovery_found_nothing disk_low held_by_pause leader_zone_empty
		leader_zone_waits move_waits name_conflict needs_member needs_pair not_approved open_port passwords_waiting
		paused peer_refused prefix_quota_full removed_knocks requests_queued responses_waiting rotation_pending
		settings_differ snapshot_failed snapshot_not_received snapshot_not_sent snapshot_slow spread_would_lose_quorum
		stopping store_filled time_ahead tls_certificate_expired tls_certificate_refused tls_clock tls_expected
		tls_files tls_not_yet_valid tls_pending tls_token tls_unknown_authority token_pending token_unknown two_voters
		witness_has_secrets witness_not_joined would_lose_quorum write_slow zone_has_half
		join_open store_format_pending`, // only release 0.6.0 sends these two
	Critical: `
		abandoned_genesis_exists accepted_genesis_blocks alarm_corrupt alarm_nospace alarm_unknown apply_stalled
		auto_restore_refused backups_exist cluster_exists cluster_name_differs cluster_silent co_founder_missing
		conflict_accepted_genesis conflict_founded_again conflict_logs_differ conflict_reformed_twice
		conflict_restored_node conflict_snapshots_differ conflict_two_clusters damage_needs_quorum
		damage_needs_snapshot damage_repairing data_damaged data_differs degraded disk_failed disk_full disk_reserve
		disk_stalled expect_differs founder_refuses founding_needs_order join_refused joins_only leader_not_heard
		link_down log_in_doubt log_not_kept migrated_away migrating migration_aborted migration_differs
		migration_key_missing no_cluster_found no_data_founder no_leader no_quorum no_quorum_reachable no_standby
		not_active not_mutually_visible not_serving old_generation one_seed one_way_link other_node_there peer_damaged
		peer_joining peer_moving peer_refuses peer_rolled_back peer_unreachable pin_names_another_cluster pinned
		removal_waits removed replaces_living replay_differs restore_blocked restore_waits_for_seed
		restored_node_missing rolled_back same_address same_name same_node_twice seed_pinned seed_refuses seed_removed
		seed_unreachable seeds_differ single_after_accept state_differs state_unreadable stopped target_unknown
		too_few_eligible too_many_eligible version_differs vote_split voter_silent voter_stalled voter_stuck
		voter_wiped waiting_for_holder waiting_for_leader witness_ahead witness_not_dialled witness_token_revoked
		writes_refused leader_silent member_behind member_needed member_silent not_checked not_connected`,
}

// byCode returns the severity of each code.
var byCode = sync.OnceValue(func() map[string]string {
	m := map[string]string{}
	for severity, codes := range bySeverity {
		for code := range strings.FieldsSeq(codes) {
			m[code] = severity
		}
	}
	return m
})

// Severity returns the severity of a code, and reports whether the code is known. An unknown code is critical.
func Severity(code string) (severity string, known bool) {
	if severity, known = byCode()[code]; !known {
		return Critical, false
	}
	return severity, true
}
