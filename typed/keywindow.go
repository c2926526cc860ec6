package typed

import (
	"math"
	"time"
)

// A command with an idempotency key makes all keys expire that are older than the command's window. Members may have
// different values of Options.KeyWindow, so each command carries the longest window of any key in the table.

// keyWindow is a value of Options.KeyWindow, with the sequence number of the newest key that was submitted with it.
type keyWindow struct {
	window time.Duration
	seq    uint64
}

// keyWindows lists the windows of the keys in a keyTable, longest first. It omits a window if a newer key has a longer
// one. Its elements are never modified.
type keyWindows []keyWindow

// with returns the list after a key was added. The keys up to the sequence number forgotten have expired.
func (ws keyWindows) with(newest keyWindow, forgotten uint64) (list keyWindows) {
	for _, w := range ws {
		if w.window > newest.window && w.seq > forgotten {
			list = append(list, w)
		}
	}
	return append(list, newest)
}

// longestWindow returns the window for this member's next command. Any goroutine may call it.
func (m *machine[S, C, R]) longestWindow() time.Duration {
	m.keysMu.Lock()
	defer m.keysMu.Unlock()
	for _, w := range m.contents.keys.windows {
		if w.seq > m.contents.keys.forgotten {
			return max(w.window, m.opt.KeyWindow)
		}
	}
	return m.opt.KeyWindow
}

// noEviction is a value of envelope.maxKeys that no table reaches.
const noEviction = 1 << 30

// setKeyWindow sets the window of the command's own key, and the longest window in the table.
//
// muster 0.6.0 and earlier put Options.MaxKeys into maxKeys, and every member evicts the keys above that number. This
// release sets maxKeys to at least noEviction. If the key's own window is the shorter one, it is added, in seconds.
func (e *envelope) setKeyWindow(own, longest time.Duration) {
	e.window, e.maxKeys = longest, noEviction
	if own < longest {
		e.maxKeys += int(min((own-1)/time.Second+1, math.MaxInt32-noEviction))
	}
}

// ownWindow returns the window of the command's own key.
func (e *envelope) ownWindow() time.Duration {
	if seconds := e.maxKeys - noEviction; seconds > 0 && e.maxKeys < math.MaxInt32 {
		return min(time.Duration(seconds)*time.Second, e.window)
	}
	return e.window
}
