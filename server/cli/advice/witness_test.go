package advice

import (
	"github.com/musterhq/muster/cluster"
)

// witnessAdvice is the advice about witnesses, read replicas, and clusters of two members. n3 is the witness.
var witnessAdvice = []adviceCase{
	{"TwoVoters", "n1", func(w *world) { w.found("n1 n2") }, steps{
		"add a third member":             starts("n4"),
		"with --witness and --join-only": starts("n4", "--witness"),
	}},
	{"NeedsMember", "n1", func(w *world) { w.found("n1"); w.join("n2") }, steps{
		"with --witness and --join-only": starts("n4", "--witness"),
	}},
	{"FewerCopies", "n1", func(w *world) { withWitness(w); w.stop("n2") }, steps{
		"start n2":                starts("n2"),
		"an empty data directory": rejoins("n2"),
	}},
	{"FewerCopiesAlone", "n1", onlyDataVoter, steps{"add members": addData}},
	{"WritesRefusedAlone", "n1", func(w *world) {
		w.found("n1 n2")
		w.run("n1", "policy set min-copies=2")
		w.retry("n1", "remove n2 --below-floor")
		w.stopRemoved()
	}, steps{
		"add members": starts("n4"),
	}},
	{"WitnessWaits", "n3", func(w *world) { withWitness(w); w.stop("n1 n2") }, steps{"start the members with data": starts("n1 n2")}},
	{"JoinRefused", "n3", func(w *world) { withWitness(w); w.startEmpty("n3", "--witness=") }, steps{
		"fix the cause": starts("n3", "--witness"),
	}},
	{"WritesRefused", "n1", func(w *world) { withWitness(w); w.run("n1", "policy set min-copies=2"); w.stop("n2") }, steps{
		"start n2":                starts("n2"),
		"an empty data directory": rejoins("n2"),
		"muster policy set":       nil,
	}},
	{"WritesRefusedAlone", "n1", func(w *world) {
		withWitness(w)
		w.run("n1", "policy set min-copies=2")
		removeDataVoter(w)
	}, steps{
		"add members":       addData,
		"muster policy set": nil,
	}},
	{"WitnessAhead", "n2", func(w *world) {
		withWitness(w)
		w.stop("n2")
		w.check(w.put("n1", "only on n1", 1))
		w.stop("n1")
		w.start("n2")
	}, steps{"start n1": starts("n1"), recoverQuorum: recovers}},
	{"WitnessAheadOfAll", "n1", func(w *world) {
		onlyDataVoter(w)
		w.copy("n1", "n1.old")
		w.check(w.put("n1", "lost", 1))
		w.startOld("n1")
	}, steps{recoverQuorum: recovers}},
	{"ConflictLogsDifferWitness", "n1", func(w *world) {
		withWitness(w)
		leaveWritesOnlyOnN3(w)
	}, steps{recoverQuorum: recovers}},
	{"WitnessOnStandby", "n1", func(w *world) { w.found("n1"); w.join("n4", "--witness") }, steps{
		"an even number of members with data": starts("n5"),
	}},
	{"WitnessNeverLeads", "n1", func(w *world) { withWitness(w); w.refused = "transfer n3" }, steps{
		"choose a member that holds the data": func(w *world) { w.refused = "transfer n2" },
	}},
	{"ReadReplica", "n1", func(w *world) { w.found("n1 n2"); w.join("n4", "--role=replica") }, steps{
		"restart n4 without --role": starts("n4", "--role="),
	}},
	{"NoDataFounder", "n1", func(w *world) { w.start("n1 n2", "--role=replica"); w.start("n3", "--witness") }, steps{
		"start at least one founder without": starts("n1 n2", "--role="),
	}},
}

func withWitness(w *world) {
	w.set("n3", "--witness")
	w.found(three)
}

// onlyDataVoter leaves n1 and the witness as the only voters. The pause keeps the witness from being demoted.
func onlyDataVoter(w *world) {
	withWitness(w)
	removeDataVoter(w)
}

func removeDataVoter(w *world) {
	w.run("n1", "pause")
	w.stop("n2")
	w.retry("n1", "remove n2 --below-floor")
}

func addData(w *world) {
	w.join("n4")
	w.run("n1", "resume")
}

func (w *world) isWitness(name string) bool { return w.status(name).Self.NodeRole == cluster.Witness }
