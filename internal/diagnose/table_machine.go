package diagnose

import (
	"time"

	"github.com/musterhq/muster/internal/reasoncode"
)

// findNondeterminism is advice that several diagnostic messages about the state machine share.
const findNondeterminism = "fix what makes Apply, Save or Load depend on more than the commands, such as a clock, " +
	"the order of a map, or a change of the state outside Apply; "

// saveFirst begins the advice about states that differ. A state in memory is lost at a restart, which replays the log.
const saveFirst = "don't restart any member yet, because a restart replays the log, and may lose the state that you want. " +
	"First run `muster snapshot save FILE --allow-doubtful` on "

// Diagnostic messages about the state machine.
var (
	ApplySlow = reason[func(time string, commands int) Reason]("apply_slow",
		"the state machine of this node has been too slow for the load, so commands were delayed or refused as overloaded: "+
			"it takes {time} for a command, with {commands:command} waiting now",
		"send fewer or cheaper commands, or make the state machine faster")
	ApplyStalled = reason[func(time time.Duration) Reason](reasoncode.ApplyStalled,
		"the state machine of this node has been stalled for {time}: Apply, or another of its methods, has not returned",
		"find out what the state machine waits for: a dump of the program's goroutines shows it. Apply must not wait for "+
			"a lock, a channel or a goroutine that in turn waits for a write or a read of this node. "+
			"If the state machine waits for its files, "+checkDisk)
	StateDiffers = reason[func(names, others []string, index uint64) Reason](reasoncode.StateDiffers,
		"the state of {names} differs from that of {others} at index {index}",
		saveFirst+"one of {others}. Then replace {names}, one member at a time: stop it, keep a copy of its data directory, and "+
			"start it under the same name with "+emptyAndJoin+". If the program is the cause, "+findNondeterminism+
			"then restore the cluster from FILE with the fixed program")
	StateDiffersNotCompared = reason[func(name string, index uint64) Reason](reasoncode.StateDiffers,
		"the state of {name} differed from that of the majority at index {index}, and {name} no longer compares its state, "+
			"so it keeps refusing reads and writes",
		"restart all members with a state machine that has the method Hash, and with comparisons switched on; "+
			"{name} serves again once it agrees with a majority. Or replace {name}: stop it, keep a copy of its data "+
			"directory, and start it under the same name with "+emptyAndJoin)
	StateDiffersUndecided = reason[func(names []string, index uint64, others []string) Reason](reasoncode.StateDiffers,
		"the states of {names} differ at index {index}; it is not known which is right, because {others} did not take part",
		saveFirst+"each of {names}. Then make sure that all members run, with the same version of the program, "+
			"and wait for the next comparison")
	StateDiffersNoMajority = reason[func(names []string, index uint64) Reason](reasoncode.StateDiffers,
		"the states of {names} differ at index {index}, and no majority of them agrees",
		saveFirst+"the member whose state you want to keep. Next, "+findNondeterminism+
			"then restore the cluster from FILE with the fixed program")
	ReplayDiffers = reason[func(index uint64) Reason]("replay_differs",
		"this node has replayed its log, and its state at index {index} has another hash than before the start, so "+
			"acknowledged results may have changed",
		"if Apply or a setting that it uses has changed, undo that now; if Hash differs between processes, fix it; otherwise "+
			findNondeterminism+"then restart the node")
	ReplayDiffersStopped = reason[func(err string) Reason]("replay_differs", stopped,
		"start the previous program, or follow the other advice in the error; the log and the snapshots are intact")
	ClockOutvoted = reason[func(time, otherTime string) Reason]("clock_not_used",
		"this node's clock shows {time}, which is ahead of the other members; its commands get their time, {other time}",
		"set the clocks right, for example with NTP")
	ClockUnchecked = reason[func() Reason]("clock_not_used",
		"this node's clock can't be checked, because too few members respond; its commands don't advance the replicated time",
		"start the other members, or repair the network")
	ClockJumped = reason[func(time, otherTime string) Reason]("clock_not_used",
		"this node's clock has jumped to {time}, and no other member confirms that; its commands get the time {other time}",
		"if the clock is wrong, set it right now; otherwise wait: it is used ten minutes after the jump or the start of the node")
	TimeAhead = reason[func(time, otherTime string) Reason]("time_ahead",
		"the replicated time, {time}, is ahead of this node's clock, {other time}; it stands still until a clock passes it",
		"set the clocks of all members right; if the replicated time is still ahead, let the program set it back: "+
			"with package typed, call Replica.ResetTime")
)
