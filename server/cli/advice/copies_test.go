package advice

// copiesAdvice is the advice about a write that waits for copies. n3 is the witness.
var copiesAdvice = []adviceCase{
	{"ChangesBlocked", "n1", blockLog, unblockLog},
	{"ReadsBlocked", "n1", func(w *world) { blockLog(w); w.stop("n1"); w.start("n1") }, unblockLog},
	{"ChangesBlocked NotApproved", "n1", joinBlockedLog, steps{"muster approve": nil}},
	{"ReadsBlocked NotApproved", "n1", func(w *world) { joinBlockedLog(w); w.stop("n1"); w.start("n1") }, steps{"muster approve": nil}},
}

// joinBlockedLog starts a node that could hold the missing copy, but needs approval.
func joinBlockedLog(w *world) {
	blockLogWith(w, "join=approved")
	w.start("n4")
}

var unblockLog = steps{
	"start the missing member": func(w *world) { w.repairNetwork(); w.start("n2") },
	"an empty data directory":  func(w *world) { w.repairNetwork(); w.rejoin("n2") },
	"muster policy set":        nil,
}

// blockLog leaves a write in the log of n1 that n2 has missed, with min-copies=2.
func blockLog(w *world) { blockLogWith(w, "") }

// blockLogWith is like blockLog, with further settings of the policy.
func blockLogWith(w *world, settings string) {
	withWitness(w)
	w.run("n1", "policy set min-copies=2 "+settings)
	w.retry("n1", "transfer n1")
	w.check(w.put("n1", "two copies", 1))
	w.cut("n2", "n1 n3")
	if w.put("n1", "one copy", 1) == nil {
		w.t.Fatal("the put was acknowledged")
	}
	w.stop("n2")
}
