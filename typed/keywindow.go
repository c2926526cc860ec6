package typed

import (
	"math"
	"slices"
	"time"

	"github.com/musterhq/muster/typed/internal/exact"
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
// muster 0.6.0 and earlier put Options.MaxKeys into maxKeys, and every member evicts the keys above that number. Now
// maxKeys is at least noEviction. If the key's own window is the shorter one, it is added to maxKeys, in seconds.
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

// insertInto adds the windows to the output of reports.save, for a snapshot at the sequence number seq.
//
// muster 0.6.0 refuses a snapshot with an additional field. So each window is stored as a failure of the last command
// whose outcome needs no report, which reports never looks up.
func (ws keyWindows) insertInto(unreported []byte, seq uint64) []byte {
	if len(unreported) == 0 {
		unreported = []byte{0}
	}
	reported, failures := splitUnreported(unreported, seq)
	b := slices.Clone(unreported[:len(unreported)-len(failures.Buffered())])
	for _, w := range ws {
		b = appendUvarints(b, reported, uint64(w.window), w.seq)
	}
	return append(b, failures.Buffered()...)
}

// extractWindows returns the windows that insertInto has added.
func extractWindows(unreported []byte, seq uint64) (ws keyWindows) {
	reported, failures := splitUnreported(unreported, seq)
	for _, f := range readFailures(&failures) {
		if f.seq == reported {
			ws = append(ws, keyWindow{time.Duration(f.cause), f.state})
		}
	}
	return ws
}

// splitUnreported parses the output of reports.save, for a snapshot at the sequence number seq. It returns the sequence
// number up to which no outcome needs a report, and the encoded failures.
func splitUnreported(unreported []byte, seq uint64) (reported uint64, failures exact.Input) {
	in := exact.NewInput(unreported, nil)
	for range in.Length() {
		seq = min(seq, in.Uvarint()-1)
	}
	return seq, in
}
