package mustertest

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/statemachine"
)

// fatalRecorder records the message of Fatal instead of failing the test.
type fatalRecorder struct {
	testing.TB
	message string
}

func (r *fatalRecorder) Fatal(args ...any) {
	r.message = fmt.Sprint(args...)
	runtime.Goexit()
}

// agree applies some commands in a cluster, and returns the message with which Agree fails.
func agree(t *testing.T, opt Options) (message string) {
	synctest.Test(t, func(t *testing.T) {
		r := &fatalRecorder{TB: t}
		c := New(r, opt)
		c.Start()
		c.Ready(t.Context())
		for i := range 12 {
			if _, err := c.Member("n1").Propose(t.Context(), fmt.Append(nil, i)); err != nil {
				t.Fatal(err)
			}
		}
		c.Restart("n3")
		done := make(chan struct{})
		go func() {
			defer close(done)
			c.Agree(t.Context())
		}()
		<-done
		message = r.message
	})
	return message
}

// oddAtN2 returns a function that stores another value on n2 than on the other members.
func oddAtN2(name string) func(*memory) string {
	return func(*memory) string { return fmt.Sprint(name == "n2") }
}

func TestAgreeComparesStates(t *testing.T) {
	type machines = func(string) statemachine.Machine
	odd := func(codec string) machines {
		return func(name string) statemachine.Machine { return inMemory(codec, oddAtN2(name))() }
	}
	equal := func(codec string) machines {
		return func(string) statemachine.Machine { return inMemory(codec, nil)() }
	}
	oddHash := func(name string) statemachine.Machine {
		return statemachine.InMemory(&hashing{memory: newMemory("gzip", oddAtN2(name))()})
	}
	const n2 = "the state of n2 differs"
	for _, x := range []struct {
		name string
		opt  Options
		want string
	}{
		{"hash", Options{Machine: oddHash}, n2},
		{"State", Options{State: journalState, Machine: func(name string) statemachine.Machine { return journalWith(oddAtN2(name))() }}, n2},
		{"sorted Save", Options{Machine: odd("json")}, n2},
		{"Save in map order", Options{Machine: odd("gob")}, n2},
		{"no majority", Options{Machine: func(name string) statemachine.Machine {
			return inMemory("json", func(*memory) string { return name })()
		}}, "n1 and n2 and n3 differ"},
		{"equal hashes", Options{Machine: func(string) statemachine.Machine { return newHashing("")() }}, ""},
		{"equal in map order", Options{Machine: equal("gob")}, ""},
		{"equal, but compressed", Options{Machine: equal("gzip")}, "can't be compared"},
		{"no Save", Options{Machine: func(string) statemachine.Machine { return struct{ statemachine.Machine }{new(Journal)} }},
			"can't be compared"},
		{"equal in a sync.Map", Options{Machine: func(string) statemachine.Machine { return statemachine.InMemory(new(set)) }}, ""},
		{"another version", Options{Machine: oddHash, Config: func(name string, c *muster.Config) {
			if name == "n2" {
				c.AppVersion = 2
			}
		}}, ""},
	} {
		t.Run(x.name, func(t *testing.T) {
			if got := agree(t, x.opt); !strings.Contains(got, x.want) || (got == "") != (x.want == "") {
				t.Errorf("Agree failed with %q, want %q", got, x.want)
			}
		})
	}
}

// TestAgreeDuringApply lets the race detector check that Agree reads no machine while it applies.
func TestAgreeDuringApply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New(t, Options{Machine: func(string) statemachine.Machine { return newHashing("")() }})
		c.Start()
		leader := c.Leader(t.Context())
		for i := range 20 {
			proposed := make(chan error)
			go func() {
				_, err := leader.Propose(t.Context(), fmt.Append(nil, i))
				proposed <- err
			}()
			c.Agree(t.Context())
			if err := <-proposed; err != nil {
				t.Fatal(err)
			}
		}
	})
}

// TestGuardHidesNoInterface fails when package statemachine gets an optional interface that the
// guard doesn't pass on.
func TestGuardHidesNoInterface(t *testing.T) {
	_, guarded := newGuard(newHashing("")())
	files, _ := filepath.Glob("../statemachine/*.go") // the pattern is valid
	if len(files) == 0 {
		t.Fatal("package statemachine was not found")
	}
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for n := range ast.Preorder(file) {
			spec, ok := n.(*ast.TypeSpec)
			if !ok || !spec.Name.IsExported() || spec.Name.Name == "Memory" || spec.Name.Name == "Saver" {
				continue
			}
			if x, ok := spec.Type.(*ast.InterfaceType); ok {
				for _, method := range x.Methods.List {
					for _, name := range method.Names {
						if _, ok := reflect.TypeOf(guarded).MethodByName(name.Name); !ok {
							t.Errorf("the guard hides %s.%s", spec.Name, name)
						}
					}
				}
			}
		}
	}
	_, plain := newGuard(new(Journal))
	if _, ok := plain.(statemachine.Capturer); ok {
		t.Error("the guard makes a journal a Capturer")
	}
	if _, ok := plain.(statemachine.Hasher); ok {
		t.Error("the guard makes a journal a Hasher")
	}
}
