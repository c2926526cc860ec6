package advice

// copiesAdvice is the advice about a write that waits for copies. n3 is the witness.
var copiesAdvice = []adviceCase{
	{"ChangesBlocked", "n1", blockLog, unblockLog},
	{"ReadsBlocked", "n1", func(w *world) { blockLog(w); w.stop("n1"); w.start("n1") }, unblockLog},
}

var unblockLog = steps{
	"start the missing member": func(w *world) { w.repairNetwork(); w.start("n2") },
	"an empty data directory":  func(w *world) { w.repairNetwork(); w.rejoin("n2") },
	"muster policy set":        nil,
}

// blockLog leaves a write in the log of n1 that n2 has missed, with min-copies=2.
func blockLog(w *world) {
	withWitness(w)
	w.run("n1", "policy set min-copies=2")
	w.retry("n1", "transfer n1")
	w.check(w.put("n1", "two copies", 1))
	w.cut("n2", "n1 n3")
	if w.put("n1", "one copy", 1) == nil {
		w.t.Fatal("the put was acknowledged")
	}
	w.stop("n2")
}
