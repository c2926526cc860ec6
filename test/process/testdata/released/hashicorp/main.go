// Hashicorp is a program that runs a raft.FSM on muster: a cluster of one node that records its commands.
//
//	hashicorp write DIR BACKUP      applies a command, saves a backup, and applies one more command
//	hashicorp read DIR              opens the data directory
//	hashicorp restore DIR BACKUP    restores the backup to a new data directory, and opens that
//
// It then prints what the FSM has got of each command, one on each line.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/hashicorp"
)

// lines is an FSM that has a line for each command.
type lines []byte

func (l *lines) Apply(c *raft.Log) any {
	*l = fmt.Appendf(*l, "index %d, term %d, time %d, data %q, extensions %q\n",
		c.Index, c.Term, c.AppendedAt.UnixNano(), c.Data, c.Extensions)
	return nil
}

func (l *lines) Snapshot() (raft.FSMSnapshot, error) { return snapshot(*l), nil }

func (l *lines) Restore(r io.ReadCloser) (err error) {
	defer r.Close()
	*l, err = io.ReadAll(r)
	return err
}

type snapshot string

func (s snapshot) Persist(sink raft.SnapshotSink) error {
	must(io.WriteString(sink, string(s)))
	return sink.Close()
}

func (snapshot) Release() {}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	mode, dir := os.Args[1], os.Args[2]
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if mode == "restore" {
		must(muster.RestoreFrom(dir, muster.RestoreOptions{Name: "fsm"}, must(os.Open(os.Args[3]))))
	}
	fsm := new(lines)
	cfg := muster.Config{Name: "fsm", DataDir: dir, Single: true, PeerListen: "127.0.0.1:0"}
	node := must(muster.Start(ctx, cfg, hashicorp.NewMachine(fsm, nil)))
	must(0, node.Ready(ctx))
	if mode == "write" {
		must(hashicorp.Apply(ctx, node, []byte("snapshot")))
		file := must(os.Create(os.Args[3]))
		must(node.Backup(ctx, file)) // takes a snapshot
		must(0, file.Close())
		must(hashicorp.ApplyLog(ctx, node, raft.Log{Data: []byte("log"), Extensions: []byte("extension")}))
	}
	must(node.ReadIndex(ctx))
	must(0, node.Stop(ctx))
	fmt.Print(string(*fsm))
}
