package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/bench/internal/soak"
)

func TestOnlyAPassedSoakTestIsPublished(t *testing.T) {
	for fault, change := range map[string]func(muster, etcd *soak.Run){
		"none":        func(_, _ *soak.Run) {},
		"short run":   func(muster, _ *soak.Run) { muster.Duration = time.Minute },
		"etcd failed": func(_, etcd *soak.Run) { etcd.Failed = "a member has exited" },
	} {
		muster := soak.Run{System: "muster", Duration: time.Hour, Faults: soak.Schedule(1, time.Hour, 5*time.Minute)}
		for at := time.Duration(0); at < time.Hour; at += 10 * time.Second {
			muster.Samples = append(muster.Samples, soak.Sample{At: at, Data: 1e6, P99: 5, Goroutines: 600, LogCompactions: 9})
		}
		etcd := muster
		etcd.System = "etcd"
		change(&muster, &etcd)
		file := filepath.Join(t.TempDir(), "soak.json")
		text, _ := json.Marshal([]soak.Run{etcd, muster})
		os.WriteFile(file, text, 0o600)
		svg, err := publishedSoak(file)
		if (err == nil) != (fault == "none") {
			t.Errorf("with the fault %q: got the error %v", fault, err)
		}
		lines, wipes := strings.Count(svg, "<polyline"), strings.Count(svg, ">wipe<")
		if err == nil && (lines != 2*len(soak.Quantities) || wipes != 2) {
			t.Errorf("the picture has %d lines and %d wiped disks", lines, wipes)
		}
	}
}
