package diagnose

import "github.com/musterhq/muster/internal/reasoncode"

const logsInDoubt = "the newest log record of {doubtful} was incomplete or damaged, and may have held acknowledged writes"

// Diagnostic messages about members that have dropped the end of their log, and may lack acknowledged entries.
var (
	LogInDoubt = reason[func(missing, doubtful []string, clusterName string) Reason](reasoncode.LogInDoubt,
		"no leader is elected without {missing}: "+logsInDoubt,
		"start {missing}, or repair the network; nothing is lost then. Only if that is impossible: "+reform)
	LogInDoubtAll = reason[func(doubtful []string, clusterName string) Reason](reasoncode.LogInDoubt,
		"no leader is elected: "+logsInDoubt+" that no other voter has",
		"if this lasts: "+reform)
	LogInDoubtAlone = reason[func(index uint64, clusterName string) Reason](reasoncode.LogInDoubt,
		"this node is the only voter, and does not lead: its log is damaged after index {index}, where it may have "+
			"held acknowledged writes",
		"to continue without those writes, "+reform)
)
