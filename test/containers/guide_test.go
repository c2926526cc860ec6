package containers

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/btree"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/statemachine"
)

type Queue struct {
	Jobs  map[uint64]*Job
	byDue *btree.BTreeG[*Job] `typed:"derived"`
}

func (q *Queue) Rebuild() error {
	q.byDue = btree.NewG(32, func(a, b *Job) bool {
		return cmp.Or(a.Due.Compare(b.Due), cmp.Compare(a.ID, b.ID)) < 0
	})
	for _, job := range q.Jobs {
		q.byDue.ReplaceOrInsert(job)
	}
	return nil
}

type Job struct {
	ID       uint64
	Due      time.Time
	Payload  *structpb.Struct
	Timeout  *durationpb.Duration
	Password string `json:"-" typed:"keep"`
}

type Names struct{ tree *btree.BTreeG[string] }

func (n *Names) Hash() uint64 {
	h := fnv.New64a()
	if n.tree != nil {
		n.tree.Ascend(func(name string) bool { fmt.Fprintf(h, "%q", name); return true })
	}
	return h.Sum64()
}

func (n *Names) MarshalBinary() ([]byte, error) {
	var all []string
	if n.tree != nil {
		n.tree.Ascend(func(name string) bool { all = append(all, name); return true })
	}
	return json.Marshal(all)
}

func (n *Names) UnmarshalBinary(data []byte) error {
	var all []string
	err := json.Unmarshal(data, &all)
	n.tree = btree.NewOrderedG[string](2)
	for _, name := range all {
		n.tree.ReplaceOrInsert(name)
	}
	return err
}

func TestThisFileHasTheCodeOfTheGuide(t *testing.T) {
	guide, guideErr := os.ReadFile("../../docs/library/types.md")
	source, sourceErr := os.ReadFile("guide_test.go")
	check(t, errors.Join(guideErr, sourceErr))
	for _, block := range regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(string(guide), -1) {
		if !strings.Contains(string(source), block[1]) {
			t.Errorf("guide_test.go lacks:\n%s", block[1])
		}
	}
}

// reloaded returns a member that has loaded a snapshot of m, and checks that their hashes are equal.
func reloaded[S any](t *testing.T, m member[S]) member[S] {
	t.Helper()
	loaded, dir := newMember[S](t, nil), t.TempDir()
	before, beforeErr := m.hash()
	check(t, m.Checkpoint(dir))
	check(t, loaded.Restore(dir, 0))
	if after, err := loaded.hash(); beforeErr != nil || err != nil || after != before {
		t.Errorf("hash %x, %v; want %x, %v", after, err, before, beforeErr)
	}
	return loaded
}

func TestCodeOfTheGuideWorks(t *testing.T) {
	type office struct {
		Queue
		Names Names
	}
	m := newMember[office](t, nil)
	if warnings, err := m.Machine.(statemachine.Checker).Check(); warnings != nil || err != nil {
		t.Error(warnings, err)
	}
	reloaded(t, m)
	m.apply(func(o *office) {
		o.Names.tree = btree.NewOrderedG[string](3)
		for id := range uint64(100) {
			payload, err := structpb.NewStruct(map[string]any{"id": id, "list": []any{nil, map[string]any{}}})
			check(t, err)
			o.Jobs[id] = &Job{id, time.Unix(int64(100-id), 0).UTC(), payload, durationpb.New(time.Second), "secret"}
			o.byDue.ReplaceOrInsert(o.Jobs[id])
			o.Names.tree.ReplaceOrInsert(fmt.Sprint(id))
		}
	})
	reloaded(t, m).read(func(o *office) {
		job, _ := o.byDue.Min()
		got := fmt.Sprintln(job == o.Jobs[99], job.Payload.AsMap(), job.Timeout.AsDuration(), job.Password, o.Names.tree.Len())
		if want := "true map[id:99 list:[<nil> map[]]] 1s secret 100\n"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
