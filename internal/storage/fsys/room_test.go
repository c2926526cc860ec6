package fsys

import (
	"errors"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// A write that meets a full disk succeeds when there is room; any other error is
// returned at once.
func TestWritersWaitForRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRoom()
		r.Begin()
		var cause atomic.Uintptr
		cause.Store(uintptr(syscall.EDQUOT))
		write := func() error {
			if no := syscall.Errno(cause.Load()); no != 0 {
				return no
			}
			return nil
		}
		changed, _ := r.Full()
		done := make(chan error)
		go func() { done <- r.Retry(write) }()
		<-changed
		if _, why := r.Full(); !errors.Is(why, syscall.EDQUOT) {
			t.Errorf("Full: %v while a writer waits", why)
		}
		go func() { done <- r.Await() }()
		time.Sleep(time.Minute)
		select {
		case err := <-done:
			t.Fatalf("a wait ended on a full disk: %v", err)
		default:
		}
		cause.Store(0)
		for range 2 {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		if _, why := r.Full(); why != nil {
			t.Errorf("Full: %v after the wait", why)
		}
		cause.Store(uintptr(syscall.EIO))
		if err := r.Retry(write); !errors.Is(err, syscall.EIO) {
			t.Errorf("Retry: %v, want %v", err, syscall.EIO)
		}
	})
}

func TestWhoDoesntWaitForRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		full := func() error { return syscall.ENOSPC }
		var none *Room
		r := NewRoom()
		if !errors.Is(none.Retry(full), syscall.ENOSPC) || !errors.Is(r.Retry(full), syscall.ENOSPC) {
			t.Error("no error from a full disk before Begin")
		}
		r.Begin()
		done := make(chan error)
		go func() { done <- r.Retry(full) }()
		synctest.Wait()
		go func() { done <- r.Await() }()
		synctest.Wait()
		r.Close()
		r.Close()
		for range 2 {
			if err := <-done; !errors.Is(err, syscall.ENOSPC) {
				t.Errorf("after Close: %v, want %v", err, syscall.ENOSPC)
			}
		}
		if err := r.Retry(full); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("Retry after Close: %v", err)
		}
	})
}
