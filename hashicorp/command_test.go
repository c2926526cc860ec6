package hashicorp_test

import (
	"errors"
	"io"
	"maps"
	"os"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/klauspost/compress/zstd"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/hashicorp"
)

func TestCommandMovesDataBothWays(t *testing.T) {
	withEachStore(t, func(t *testing.T, open opener) {
		t.Chdir(t.TempDir())
		ctx := t.Context()
		run := func(want error, line string, more ...string) {
			t.Helper()
			if err := hashicorp.Command(ctx, append(strings.Fields(line), more...), io.Discard); !errors.Is(err, want) {
				t.Fatalf("%s: got %v, want %v", line, err, want)
			}
		}
		for _, line := range []string{
			"", "copy", "import", "import -x", "import n1=a", "import -dir d a", "import -dir d n1=a -name=n1",
			"export -dir d -backup b n1=a", "export -dir d -backup b -bolt /f n1=a", "export -dir d -backup b -bolt f -wal w n1=a",
		} {
			run(muster.ErrConfig, line)
		}
		run(nil, "export -h")

		old, c := startOld(t, open, nil), newCluster(t, 1, fsms["FSM"], nil)
		check(t, old.leader(t).Apply([]byte("old=1"), 0).Error())
		args := []string{c.Dir("n1")}
		for _, s := range old.stop() {
			args = append(args, string(s.ID)+"="+s.Dir)
		}
		run(hashicorp.ErrNoMajority, "import -name n1 -dir", args[:2]...)
		run(nil, "import -name n1 -dir", args...)
		c.Start()
		c.Ready(ctx)
		m := c.Member("n1")
		last := apply(t, m, "new=2")
		check(t, hashicorp.BackupFile(ctx, m.Node, "backup"))
		c.Crash()
		if hashicorp.BackupFile(ctx, m.Node, "backup") == nil { // must keep the earlier file
			t.Error("a stopped node made a backup")
		}
		run(muster.ErrData, "import -name n1 -dir", args...)

		export := "export -dir back -bolt raft.db"
		if _, ok := old[0].store.(walStore); ok {
			export = "export -dir back -wal wal"
		}
		check(t, os.WriteFile("bad", []byte("no backup"), 0o600))
		run(muster.ErrBadBackup, export+" -backup bad n1=n1")
		run(nil, export+" -backup backup n1=n1 n2=n2,nonvoter")
		plain, err := os.ReadFile("backup")
		check(t, err)
		z, err := zstd.NewWriter(nil)
		check(t, err)
		check(t, os.WriteFile("backup.zst", z.EncodeAll(plain, nil), 0o600))
		run(nil, "export -dir zstd -bolt raft.db -backup backup.zst n1=n1")
		defer func(stdin *os.File) { os.Stdin = stdin }(os.Stdin)
		os.Stdin, err = os.Open("backup.zst")
		check(t, err)
		defer os.Stdin.Close()
		run(nil, "export -dir stdin -bolt raft.db -backup - n1=n1")
		run(raft.ErrCantBootstrap, export+" -backup backup n1=n1")

		n, cfg := &oldNode{fsm: new(kv), store: open(t, "back")}, raft.DefaultConfig()
		cfg.LocalID, cfg.LogOutput = "n1", io.Discard
		_, n.transport = raft.NewInmemTransport("n1")
		n.Raft, err = raft.NewRaft(cfg, n.fsm, n.store, n.store, openSnapshots(t, "back"), n.transport)
		check(t, err)
		defer n.stop()
		if n.CurrentTerm() != last.Term {
			t.Errorf("the term is %d, want %d", n.CurrentTerm(), last.Term)
		}
		oldCluster{n}.leader(t)
		if got := n.fsm.pairs(t); len(got) != 2 || !maps.Equal(got, kvOf(m.Machine).pairs(t)) {
			t.Errorf("hashicorp/raft has %v", got)
		}
	})
}
