package diagnose

import "github.com/musterhq/muster/internal/reasoncode"

// NoPublicKey says why a cluster takes no backups until its operator has decided on encryption.
const NoPublicKey = "this cluster has no public key, but its target has encrypted backups, " +
	"or its own may have been encrypted before it was restored or re-formed"

// Diagnostic messages about backups.
var (
	BackupNeedsKey = reason[func() Reason](reasoncode.BackupFailing,
		"no backups are taken: "+NoPublicKey,
		"run `muster backup set --encrypt-to KEY`, or choose plain text with `muster backup set --encrypt-to none`")
	BackupFailing = reason[func(member, task, cause string) Reason](reasoncode.BackupFailing,
		"backups fail, because {member} can't {task}: {cause}; requests are still served",
		"remove the cause, and the cluster tries again by itself; or choose another target with `muster backup set --to TARGET`")
	BackupUnwritable = reason[func(member, cause string) Reason](reasoncode.BackupFailing,
		"{member} can't take backups, because it can't write to their target: {cause}",
		"mount the target on that member, or correct its permissions or credentials, and the cluster checks again by itself; "+
			"if each member is meant to have its own directory, run `muster backup set --separate-directories`")
	BackupNotShared = reason[func(target, difference, series string) Reason](reasoncode.BackupNotShared,
		"the members don't share the backup target {target}, so a restore from it may lack data: {difference}",
		"mount the same share on all members, and move the folder {series} to the share if it is missing there; "+
			"if each member is meant to have its own directory, run `muster backup set --separate-directories`")
	BackupNotResumed = reason[func() Reason](reasoncode.BackupNotResumed,
		"this cluster takes no backups, although it was restored from one that did",
		"run `muster backup set --to TARGET`; or `muster backup off` if this cluster needs none, as in a rehearsal")
	BackupNone = reason[func(since string) Reason](reasoncode.BackupOverdue,
		"no full backup has been taken and verified since backups were set at {since}",
		"check with `muster backup status`; `muster backup now` takes one, or says why it can't")
	BackupFullOverdue = reason[func(every, last string) Reason](reasoncode.BackupOverdue,
		"a full backup is due every {every}, but the last verified one is from {last}",
		"check with `muster backup status`; `muster backup now` takes one, or says why it can't")
	BackupChangesOverdue = reason[func(until, maxLoss string) Reason](reasoncode.BackupOverdue,
		"any changes since {until} are not backed up, although at most {maxLoss} should be missing",
		"check with `muster backup status`; `muster backup now` saves them, also without a quorum, or says why it can't")
	BackupGap = reason[func(from string) Reason](reasoncode.BackupOverdue,
		"no moment after {from} can be restored, because changes were not backed up",
		"wait for the full backup that ends the gap; `muster backup status` shows its progress")
	BackupDamaged = reason[func(what string) Reason](reasoncode.BackupDamaged,
		"backups on the target are damaged or missing: {what}",
		"the cluster takes a new full backup by itself, and `muster backup list` shows what can be restored; "+
			"put the files back from a copy, or accept the loss with `muster backup dismiss`")
	BackupHoldLost = reason[func(hold, series string) Reason](reasoncode.BackupDamaged,
		"the hold {hold} can't be restored, because its files on the target are missing or damaged",
		"copy the files into the folder {series} on the target, or give the hold up with `muster backup release {hold}`")
	BackupNotAllowed = reason[func(member, cause string) Reason](reasoncode.BackupNotAllowed,
		"{member} takes no backups, because its configuration doesn't allow the cluster's target: {cause}",
		"choose an allowed target with `muster backup set`; or add the target to {--backup-allow}, and restart the member")
	BackupNotSet = reason[func(cause string) Reason](reasoncode.BackupNotSet,
		"the backup settings in this member's configuration are not in effect yet: {cause}",
		"start all members, and upgrade those that run release 0.6.0")
)
