package delay

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

func TestOnlySyncsOfTheStartedProcessAreDelayed(t *testing.T) {
	d := Delay{Duration: 20 * time.Millisecond}
	p := testproc.Process{Log: filepath.Join(t.TempDir(), "log")}
	called := false
	start := func() (<-chan struct{}, error) {
		called = true
		err := p.Start("sh", "-c", `sync "$0" && sync -d "$0"`, p.Log)
		return p.Done(), err
	}
	begin := time.Now()
	if err := d.Syncs(start); !called {
		t.Skip(err)
	} else if err != nil {
		t.Fatal(err)
	}
	<-p.Done()
	if got, took := d.Reset(), time.Since(begin); p.ExitCode() != 0 || got.Count != 2 || took < 2*d.Duration {
		t.Errorf("delayed %+v in %v, want an fsync and an fdatasync: %s", got, took, p.Output())
	}
	if _, err := start(); err != nil {
		t.Fatal(err)
	}
	<-p.Done()
	if got := d.Reset(); p.ExitCode() != 0 || got.Count != 0 {
		t.Errorf("delayed %+v of another process: %s", got, p.Output())
	}
}
