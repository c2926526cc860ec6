// Typedtags is a program that uses what package typed has stored since 0.5.0: tagged fields, struct keys, types with a
// binary encoding, protobuf messages, and a hash for each field.
//
//	typedtags write DIR      submits a command, takes a snapshot, and submits another command
//	typedtags read DIR       opens the data directory, and prints the state
//	typedtags save FILE      is like write, but saves the log of a test cluster
//	typedtags replay FILE    replays that log
//
// The further argument "changed" selects another Apply, which the saved hashes must reveal.
package main

import (
	"context"
	"fmt"
	"hash/crc64"
	"log"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

var mode, path, changed = os.Args[1], os.Args[2], slices.Contains(os.Args[3:], "changed")

type key struct{ Queue, Name string }

type job struct {
	Key      key
	URL      *url.URL
	Timeout  *durationpb.Duration
	Password string `json:"-" typed:"keep"`
}

// names is a container that encodes and hashes itself.
type names struct{ list []string }

func (n *names) MarshalBinary() ([]byte, error) { return []byte(strings.Join(n.list, " ")), nil }
func (n *names) UnmarshalBinary(b []byte) error { n.list = strings.Fields(string(b)); return nil }

func (n *names) Hash() uint64 {
	return crc64.Checksum(fmt.Appendf(nil, "%q", n.list), crc64.MakeTable(crc64.ISO))
}

type queue struct {
	Jobs   map[key]job
	Added  names
	sorted []key `typed:"derived"`
}

func (q *queue) Rebuild() error {
	q.sorted = nil
	for k := range q.Jobs {
		q.sorted = append(q.sorted, k)
	}
	slices.SortFunc(q.sorted, func(a, b key) int { return strings.Compare(a.Name, b.Name) })
	return nil
}

func (q *queue) add(j job, _ typed.Info) (int, error) {
	if changed {
		j.Password = "changed"
	}
	q.Jobs[j.Key], q.Added.list = j, append(q.Added.list, j.Key.Name)
	return len(q.Jobs), q.Rebuild()
}

func (q *queue) print() {
	for _, k := range q.sorted {
		j := q.Jobs[k]
		fmt.Println(k.Name, j.URL, j.Timeout.AsDuration(), j.Password)
	}
	fmt.Println(q.Added.list)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func write(ctx context.Context, replica *typed.Replica[queue, job, int]) {
	submit := func(name string) {
		must(replica.Submit(ctx, job{
			Key:      key{"main", name},
			URL:      must(url.Parse("https://example.com/" + name)),
			Timeout:  durationpb.New(time.Duration(len(name)) * time.Second),
			Password: "secret-" + name,
		}))
	}
	submit("snapshot")
	must(0, replica.Node().TakeSnapshot(ctx))
	submit("log")
}

func saveOrReplay(t *testing.T) {
	replica := must(typed.New((*queue).add, nil))
	if mode == "replay" {
		must(0, mustertest.ReplayLog(t, path, replica.Machine()))
		return
	}
	c := mustertest.New(t, mustertest.Options{
		Founders: 1,
		Machine:  func(string) statemachine.Machine { return replica.Machine() },
	})
	c.Start()
	replica.Attach(c.Leader(t.Context()).Node)
	write(t.Context(), replica)
	c.SaveLog(t.Context(), path)
}

func main() {
	if mode == "save" || mode == "replay" { // package mustertest needs a test
		testing.Main(nil, []testing.InternalTest{{Name: mode, F: saveOrReplay}}, nil, nil)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cfg := muster.Config{Name: "typed", DataDir: path, Single: true, PeerListen: "127.0.0.1:0"}
	replica := must(typed.Start(ctx, cfg, (*queue).add, nil))
	if mode == "write" {
		write(ctx, replica)
	}
	must(0, replica.Read(ctx, (*queue).print))
	must(0, replica.Node().Stop(ctx))
}
