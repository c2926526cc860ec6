package diagnose

import "github.com/musterhq/muster/event"

const (
	logsInDoubt = "the newest log record of {doubtful} was incomplete or damaged, and may have held acknowledged writes"
	keepBest    = "stop {best}, " + forceNew + "; writes that {best} lacks are lost"
)

// The reasons about members that have dropped the end of their log.
var (
	LogInDoubt = reason[func(missing, doubtful []string, best, clusterName string) Reason](event.CodeLogInDoubt,
		"no leader is elected without {missing}: "+logsInDoubt,
		"start {missing}, or repair the network; nothing is lost then. Only if that is impossible: "+keepBest)
	LogInDoubtAll = reason[func(doubtful []string, best, clusterName string) Reason](event.CodeLogInDoubt,
		"no leader is elected: "+logsInDoubt+" that no other voter has",
		"if {best} runs an earlier release, upgrade it. Otherwise, if this lasts: "+keepBest)
	LogInDoubtAlone = reason[func(index uint64, clusterName string) Reason](event.CodeLogInDoubt,
		"this node is the only voter, and does not lead: its log is damaged after index {index}, where it may have "+
			"held acknowledged writes",
		"to continue without those writes, stop this node, run `muster recover force-new --data-dir DIR --cluster "+
			"{cluster name}`, and start it; if `muster recover inspect --data-dir DIR` shows more data on a learner, do "+
			"that there instead")
)
