package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	bolt "go.etcd.io/bbolt"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/race"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

func must[T any](x T, err error) T {
	if err != nil {
		panic(err)
	}
	return x
}

// dump lists all keys and values.
func dump(m statemachine.Machine) (string, error) {
	var b strings.Builder
	err := m.(*store).view(func(tx *bolt.Tx) error {
		return tx.Bucket(dataBucket).ForEach(func(key, value []byte) error {
			_, err := fmt.Fprintf(&b, "%q=%q ", key, value)
			return err
		})
	})
	return b.String(), err
}

func TestContract(t *testing.T) {
	mustertest.TestMachine(t, mustertest.MachineTest{
		New:   func() statemachine.Machine { return new(store) },
		State: dump,
		Command: func(i int) []byte {
			if i%13 == 12 {
				return []byte("invalid")
			}
			return must(json.Marshal(command{Key: fmt.Append(nil, i%7), Value: bytes.Repeat([]byte("x"), i%4*i*9), Delete: i%5 == 3}))
		},
	})
}

// request sends a request to the service of a member, and checks the response.
func request(t *testing.T, m *mustertest.Member, method, key, value string, wantCode int) string {
	t.Helper()
	w := httptest.NewRecorder()
	service{m.Node, m.Machine.(*store)}.ServeHTTP(w, httptest.NewRequest(method, "/"+key, strings.NewReader(value)))
	if w.Code != wantCode {
		t.Fatalf("%s /%.20s at %s: %d %q, want %d", method, key, m.Name, w.Code, w.Body, wantCode)
	}
	return w.Body.String()
}

// start starts three members that take a snapshot every few commands.
func start(t *testing.T) *mustertest.Cluster {
	c := mustertest.New(t, mustertest.Options{
		Machine: func(string) statemachine.Machine { return new(store) },
		Config:  func(_ string, cfg *muster.Config) { cfg.SnapshotLogBytes = 64 << 10 },
		State:   dump,
	})
	c.Start()
	c.Ready(t.Context())
	return c
}

func TestRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := start(t)
		n1, n2 := c.Member("n1"), c.Member("n2")
		for _, value := range []string{"blue", ""} {
			request(t, n1, http.MethodPut, "a/b", value, http.StatusOK)
			if got := request(t, n2, http.MethodGet, "a/b", "", http.StatusOK); got != value {
				t.Errorf("got %q, want %q", got, value)
			}
		}
		request(t, n2, http.MethodDelete, "a/b", "", http.StatusOK)
		request(t, n1, http.MethodGet, "a/b", "", http.StatusNotFound)
		request(t, n1, http.MethodPost, "a", "", http.StatusMethodNotAllowed)
		request(t, n1, http.MethodPut, "", "no key", http.StatusBadRequest)
		request(t, n1, http.MethodPut, strings.Repeat("k", bolt.MaxKeySize+1), "", http.StatusBadRequest)
		request(t, n1, http.MethodPut, "a", strings.Repeat("v", maxValueBytes+1), http.StatusBadRequest)
		request(t, n1, http.MethodPut, strings.Repeat("k", bolt.MaxKeySize), strings.Repeat("v", maxValueBytes), http.StatusOK)
		c.Agree(t.Context())

		leader := c.Leader(t.Context())
		c.Isolate(leader.Name)
		request(t, leader, http.MethodPut, "a", "", http.StatusGatewayTimeout)
		request(t, leader, http.MethodGet, "a", "", http.StatusServiceUnavailable)
	})
}

func TestMembersRecover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, c, written := t.Context(), start(t), 0
		value := strings.Repeat("v", 16<<10)
		write := func(n int) {
			for range n {
				written++
				request(t, c.Leader(ctx), http.MethodPut, fmt.Sprint(written), value, http.StatusOK)
			}
		}
		recovered := func(name string) {
			t.Helper()
			c.Ready(ctx, name)
			c.Agree(ctx)
			for _, key := range []int{1, written} {
				if request(t, c.Member(name), http.MethodGet, fmt.Sprint(key), "", http.StatusOK) != value {
					t.Errorf("%s has a wrong value for key %d", name, key)
				}
			}
		}
		write(3)
		c.Restart()
		recovered("n1")

		c.Crash("n2")
		write(20)
		c.Start("n2")
		recovered("n2")

		c.Wipe("n3")
		write(3)
		c.Start("n3")
		recovered("n3")
		synctest.Wait() // another goroutine delivers the events
		if !c.Member("n3").Saw("snapshot_installed") {
			t.Errorf("n3 has received no snapshot: %v", c.Member("n3").Events())
		}

		c.Crash("n1")
		name := filepath.Join(c.Member("n1").Machine.(*store).dir, dbFile)
		edit(t, name, func(b []byte) []byte { return bytes.ReplaceAll(b, []byte("vvvv"), []byte("vvvw")) })
		c.Start("n1")
		recovered("n1")
	})
}

func edit(t *testing.T, name string, change func([]byte) []byte) {
	t.Helper()
	if err := os.WriteFile(name, change(must(os.ReadFile(name))), 0o600); err != nil {
		t.Fatal(err)
	}
}

// filled returns an open store at index 2 with 200 keys of one value, and a checkpoint of it.
func filled(t *testing.T, value string) (s *store, checkpoint string) {
	s, checkpoint = new(store), t.TempDir()
	must(s.Open(t.TempDir()))
	t.Cleanup(func() { _ = s.Close() })
	var entries []statemachine.Entry
	for i := range 200 {
		c := command{Key: fmt.Appendf(nil, "key%d", i), Value: []byte(value)}
		entries = append(entries, statemachine.Entry{Index: 2, Command: must(json.Marshal(c))})
	}
	must(s.Apply(2, entries))
	if err := s.Checkpoint(checkpoint); err != nil {
		t.Fatal(err)
	}
	return s, checkpoint
}

// TestDamageIsFound damages each page in several ways. The store must then report the damage, or
// be intact because the page was unused.
func TestDamageIsFound(t *testing.T) {
	if race.Enabled {
		t.Skip("the pointer checks of the race detector end the process when bbolt reads a damaged page")
	}
	s, checkpoint := filled(t, strings.Repeat("v", 50))
	want, file, size, found := must(dump(s)), must(os.ReadFile(filepath.Join(checkpoint, dbFile))), os.Getpagesize(), 0
	for page := size; page < len(file); page += size {
		damaged := [][]byte{file[:page], bytes.Clone(file)}
		clear(damaged[1][page : page+size])
		for _, offset := range []int{0, 8, 10, 15, 16, 21, 25, 28, 37, 100, 1000} {
			b := bytes.Clone(file)
			b[page+offset] ^= 0x10
			damaged = append(damaged, b)
		}
		for i, b := range damaged {
			dir, s := t.TempDir(), new(store)
			if err := os.WriteFile(filepath.Join(dir, dbFile), b, 0o600); err != nil {
				t.Fatal(err)
			}
			index, err := s.Open(dir)
			if errors.Is(err, statemachine.ErrDamaged) {
				found++
				continue
			}
			if err != nil || index != 2 || must(dump(s)) != want || s.Close() != nil {
				t.Fatalf("damage %d of page %d: Open returned %d, %v, or a wrong state", i, page/size, index, err)
			}
		}
	}
	if found == 0 {
		t.Error("no damage was found")
	}
}

func TestDamageDoesNotSpread(t *testing.T) {
	s, checkpoint := filled(t, "value")
	damage := func(b []byte) []byte { return bytes.ReplaceAll(b, []byte("value"), []byte("vague")) }
	edit(t, filepath.Join(checkpoint, dbFile), damage)
	if err := s.Restore(checkpoint, 2); !errors.Is(err, statemachine.ErrDamaged) {
		t.Errorf("Restore of a damaged checkpoint: %v", err)
	}
	if got := must(s.get([]byte("key1"))); string(got) != "value" {
		t.Errorf("after a failed Restore the value is %q", got)
	}
	edit(t, filepath.Join(s.dir, dbFile), damage)
	if err := s.Checkpoint(t.TempDir()); !errors.Is(err, statemachine.ErrDamaged) {
		t.Errorf("Checkpoint of a damaged store: %v", err)
	}
}

func TestReadsDuringRestore(t *testing.T) {
	s, old := filled(t, "old")
	_, next := filled(t, "new")
	var reader sync.WaitGroup
	defer reader.Wait()
	done := make(chan struct{})
	defer close(done)
	reader.Go(func() {
		for {
			if got, err := s.get([]byte("key1")); err != nil || string(got) != "old" && string(got) != "new" {
				t.Errorf("read %q, %v", got, err)
				return
			}
			select {
			case <-done:
				return
			default:
			}
		}
	})
	for _, checkpoint := range []string{next, old, next, old, next} {
		if err := s.Restore(checkpoint, 2); err != nil {
			t.Fatal(err)
		}
	}
	if got := must(s.get([]byte("key1"))); string(got) != "new" {
		t.Errorf("read %q after Restore", got)
	}
}

// TestApplyDuringCapture would hang if bbolt had to map the grown file again.
func TestApplyDuringCapture(t *testing.T) {
	s, _ := filled(t, "value")
	c := must(s.Capture())
	defer c.Close()
	large := must(json.Marshal(command{Key: []byte("large"), Value: make([]byte, 2*syncBytes)}))
	must(s.Apply(3, []statemachine.Entry{{Index: 3, Command: large}}))
	dir := t.TempDir()
	if err := c.Checkpoint(t.Context(), dir); err != nil {
		t.Fatal(err)
	}
	copied := new(store)
	if index := must(copied.Open(dir)); index != 2 || copied.Close() != nil {
		t.Errorf("the capture is at index %d, want 2", index)
	}
}
