package diagnose

import "github.com/musterhq/muster/event"

// NoPublicKey says why a cluster takes no backups until its operator has decided on encryption.
const NoPublicKey = "this cluster has no public key, but its target has encrypted backups, " +
	"or its own may have been encrypted before it was restored or re-formed"

// Diagnostic messages about backups.
var (
	BackupNeedsKey = reason[func() Reason](event.CodeBackupFailing,
		"no backups are taken: "+NoPublicKey,
		"run `muster backup set --encrypt-to KEY`, or choose plain text with `muster backup set --encrypt-to none`")
	BackupFailing = reason[func(member, task, cause string) Reason](event.CodeBackupFailing,
		"backups fail, because {member} can't {task}: {cause}; requests are still served",
		"remove the cause, and the cluster tries again by itself; or choose another target with `muster backup set --to TARGET`")
	BackupNone = reason[func(since string) Reason](event.CodeBackupOverdue,
		"no full backup has been taken and verified since backups were set at {since}",
		"check with `muster backup status`; `muster backup now` takes one, or says why it can't")
	BackupFullOverdue = reason[func(every, last string) Reason](event.CodeBackupOverdue,
		"a full backup is due every {every}, but the last verified one is from {last}",
		"check with `muster backup status`; `muster backup now` takes one, or says why it can't")
	BackupChangesOverdue = reason[func(until, maxLoss string) Reason](event.CodeBackupOverdue,
		"any changes since {until} are not backed up, although at most {maxLoss} should be missing",
		"check with `muster backup status`; `muster backup now` saves them, also without a quorum, or says why it can't")
	BackupGap = reason[func(from string) Reason](event.CodeBackupOverdue,
		"no moment after {from} can be restored, because changes were not backed up",
		"wait for the full backup that ends the gap; `muster backup status` shows its progress")
	BackupDamaged = reason[func(what string) Reason](event.CodeBackupDamaged,
		"backups on the target are damaged or missing: {what}",
		"the cluster takes a new full backup by itself, and `muster backup list` shows what can be restored; "+
			"put the files back from a copy, or accept the loss with `muster backup dismiss`")
	BackupHoldLost = reason[func(hold, series string) Reason](event.CodeBackupDamaged,
		"the hold {hold} can't be restored, because its files on the target are missing or damaged",
		"copy the files into the folder {series} on the target, or give the hold up with `muster backup release {hold}`")
	BackupNotAllowed = reason[func(member, cause string) Reason](event.CodeBackupNotAllowed,
		"{member} takes no backups, because its configuration doesn't allow the cluster's target: {cause}",
		"choose an allowed target with `muster backup set`; or add the target to {--backup-allow}, and restart the member")
	BackupNotSet = reason[func(cause string) Reason](event.CodeBackupNotSet,
		"the backup settings in this member's configuration are not in effect yet: {cause}",
		"start all members, and upgrade those that run a release without backups")
)
