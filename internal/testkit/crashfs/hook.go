package crashfs

import (
	"fmt"
	"syscall"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// Kind is the kind of an operation.
type Kind int

const (
	Create Kind = iota
	Link
	Remove
	Rename
	Mkdir
	Lock
	Write
	Sync     // of a file or a directory
	SyncData // of a file
)

var kindNames = [...]string{"create", "link", "remove", "rename", "mkdir", "lock", "write", "sync", "sync data"}

func (k Kind) String() string { return kindNames[k] }

// Op describes an operation that is about to change the file system.
type Op struct {
	N      int // 1 for the first since New, Crash or Kill
	Kind   Kind
	Name   string // path; of a rename, the new one
	Old    string // of a rename
	Offset int64  // of a write, bytes
	Len    int    // of a write, bytes
}

func (o Op) String() string {
	switch o.Kind {
	case Write:
		return fmt.Sprintf("%d: write %s %d+%d", o.N, o.Name, o.Offset, o.Len)
	case Rename:
		return fmt.Sprintf("%d: rename %s %s", o.N, o.Old, o.Name)
	}
	return fmt.Sprintf("%d: %s %s", o.N, o.Kind, o.Name)
}

// ShortWrite is an error that a hook returns to let only the first N bytes of a
// write through.
type ShortWrite struct {
	N   int
	Err error
}

func (s *ShortWrite) Error() string { return s.Err.Error() }
func (s *ShortWrite) Unwrap() error { return s.Err }

// SetHook sets a function that is called before every operation that changes
// something. Calls never overlap. If h returns an error, the operation fails with
// it. h may call Crash and Kill, but must not change the file system.
func (f *FS) SetHook(h func(Op) error) {
	f.hookMu.Lock()
	defer f.hookMu.Unlock()
	f.hook = h
}

// Ops returns the number of operations so far, including failed ones.
func (f *FS) Ops() int {
	f.hookMu.Lock()
	defer f.hookMu.Unlock()
	return f.ops
}

func (f *FS) before(op Op) error {
	f.hookMu.Lock()
	defer f.hookMu.Unlock()
	f.ops++
	op.N = f.ops
	if f.hook == nil {
		return nil
	}
	return f.hook(op)
}

// Fault is a way in which an operation fails.
type Fault struct {
	Err  error // an errno, as the kernel would give it
	Half bool  // of a write: its first half gets through
}

func (f Fault) String() string {
	if f.Half {
		return fmt.Sprintf("%s, half-way", f.Err)
	}
	return f.Err.Error()
}

// Faults returns the faults that tests inject at operation n: an I/O error and a full disk, each before the operation
// and in the middle of a write. In quick test runs (see [depth.Reduced]) it returns only one of them, chosen by n.
func Faults(n int) []Fault {
	all := []Fault{{syscall.EIO, false}, {syscall.EIO, true}, {syscall.ENOSPC, false}, {syscall.ENOSPC, true}}
	if depth.Reduced() {
		return all[n%len(all):][:1]
	}
	return all
}

// FailAt replaces the hook so that operation number n fails with the given fault. It
// returns a function that reports the failed operation, or nil if operation n has not been
// reached.
func (f *FS) FailAt(n int, fault Fault) func() *Op {
	var failed *Op
	f.SetHook(func(op Op) error {
		if op.N != n {
			return nil
		}
		failed = &op
		if fault.Half && op.Kind == Write {
			return &ShortWrite{N: op.Len / 2, Err: fault.Err}
		}
		return fault.Err
	})
	return func() *Op {
		f.hookMu.Lock()
		defer f.hookMu.Unlock()
		return failed
	}
}
