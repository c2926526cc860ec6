package diagnose

import (
	"time"

	"github.com/musterhq/muster/internal/reasoncode"
)

// Advice for nodes that found no empty cluster because of backups.
const (
	restoreByHand = "stop the nodes, delete their empty data directories, run " +
		"`muster restore --from {target} --name NAME --data-dir DIR` on one of them, and start them again; " +
		"`muster help restore` has the flags for a private key and for an S3 server"
	startEmpty = "To start without that data, run `muster backup start-empty --ignore-backups`"
)

// Diagnostic messages about nodes that found no empty cluster because of backups, and about automatic restores.
var (
	CheckingTarget = reason[func(target string) Reason](reasoncode.CheckingTarget,
		"before it founds an empty cluster, this node looks for earlier backups in {target}", "wait a moment")
	TargetUnknown = reason[func(target, cause string) Reason]("target_unknown",
		"this node founds no empty cluster, because it can't tell whether {target} has the backups of an earlier one: {cause}",
		"remove the cause, and the node tries again by itself; to found a cluster without that target, start the nodes "+
			"without {--backup-to}")
	BackupsExist = reason[func(target, clusterName, series string) Reason]("backups_exist",
		"this node founds no empty cluster, because {target} has backups of the cluster {cluster name}, in {series}",
		"to restore them, restart the nodes with {--backup-auto-restore}, and with {--backup-identity} if they are encrypted; or "+
			restoreByHand+". "+startEmpty+
			". If the backups are another cluster's, give this one its own name with {--cluster}")
	FoundingNeedsOrder = reason[func(target, clusterName string) Reason]("founding_needs_order",
		"{target} has no backups of the cluster {cluster name}; either the cluster is new, or this is not the right target",
		"if the cluster is new, run `muster backup start-empty` once; otherwise mount the target on each node, or correct "+
			"{--backup-to} or {--cluster}")
	AutoRestoreAwaitsQuiet = reason[func(series string, duration time.Duration) Reason]("auto_restore_waits",
		"the cluster of the series {series} may still be running; this node restores the series if it gets no new file "+
			"for another {duration}",
		"wait; if that cluster does run, put its members into {--seeds} to join it, or give this one its own name with {--cluster}")
	AutoRestoreAwaitsFounders = reason[func(series string) Reason]("auto_restore_waits",
		"this node restores the series {series} as soon as all founders respond, and none of them has data",
		"start the other nodes")
	AutoRestoring = reason[func(series string, percent int) Reason]("auto_restoring",
		"this node restores the series {series}, and has read {percent}% of it", "wait")
	AutoRestoreRefused = reason[func(target, cause string) Reason]("auto_restore_refused",
		"this node doesn't restore the backups in {target} by itself: {cause}",
		"remove the cause, and the node tries again; or "+restoreByHand+". "+startEmpty)
	AutoRestoreWouldFail = reason[func(target, cause string) Reason](reasoncode.AutoRestoreWouldFail,
		"after a loss of all disks, this member would not restore the cluster from {target} by itself: {cause}",
		"remove the cause, or remove {--backup-auto-restore}; the member checks again within a minute")
)
