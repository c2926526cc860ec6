package advice

import "strings"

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
