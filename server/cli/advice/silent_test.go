package advice

import (
	"strings"
	"time"
)

const newThree = "n4 n5 n6"

var silentAdvice = []adviceCase{
	{"AddressSilent", "n4", oldMachinesSilent(true), steps{
		"start that node": starts(three),
		"remove its address from the discovery source": func(w *world) {
			w.hasData = false
			w.file("peers", peerLines(newThree))
		},
		"only their own addresses in --seeds": func(w *world) {
			w.hasData = false
			w.start(newThree, seeds(newThree), "--expect=", "--discover=")
		},
	}},
	{"AddressSilent", "n4", oldMachinesSilent(false), steps{
		"restart every node without it in --seeds": func(w *world) {
			w.hasData = false
			w.start(newThree, seeds(newThree))
		},
	}},
	{"AddressSilent", "n4", func(w *world) {
		w.found(three)
		for name := range strings.FieldsSeq(newThree) {
			w.cut(name, three)
		}
		w.start(newThree, "--join-only=", "--expect=3", seeds(three+" "+newThree))
	}, steps{"repair the network": repairsNetwork}},
	{"WaitingForOwnName", "n1", starts("n1", "--single", "--seeds=", "--peer-advertise=nowhere:2380"), steps{
		"wait":                     nil,
		"correct --peer-advertise": starts("n1", "--peer-advertise=n1:2380"),
	}},
	{"WaitingForOwnName", "n1", wipedWithoutName, steps{
		"wait":                        repairsNetwork,
		"restart it with --join-only": func(w *world) { w.stop("n1"); w.repairNetwork(); w.rejoin("n1") },
	}},
}

func peerLines(hosts string) string { return strings.TrimPrefix(seeds(hosts), "--seeds=") + "\n" }

// oldMachinesSilent stops a cluster, and starts three new founders that have its addresses from discovery or as seeds.
func oldMachinesSilent(discover bool) func(*world) {
	return func(w *world) {
		w.found(three)
		w.stop(three)
		all := three + " " + newThree
		w.set(newThree, "--join-only=", "--expect=3", seeds(all))
		if discover {
			w.set(newThree, "--seeds=", "--discover=file:"+w.file("peers", peerLines(all)))
		}
		w.start(newThree)
	}
}

// wipedWithoutName restarts the single founder of a cluster with an empty directory. Its address leads nowhere so far.
func wipedWithoutName(w *world) {
	grownFromOne(w)
	w.stop("n1")
	for name := range strings.FieldsSeq(three) {
		w.block(name, "n1")
	}
	w.startEmpty("n1")
	time.Sleep(3 * time.Second)
}
