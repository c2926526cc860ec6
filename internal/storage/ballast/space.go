package ballast

import (
	"context"
	"time"

	"github.com/musterhq/muster/event"
)

// Hooks adapt a node's reserve to a state machine. Package node has those for a program's own machine, and the
// server has those for its store. Any goroutine may call them.
type Hooks struct {
	Interval   time.Duration // between two checks of an idle member
	BallastDir string        // in the data directory

	// Needs returns what the machine needs on the given disk, whose size is known.
	Needs func(Space) Needs
	// Written returns how many bytes the machine has written so far, besides the log. It may be nil.
	Written func() int64
	// Exempt reports whether a command may use the reserve. For a client of the server, fair.Request.Growth says that.
	Exempt func(ctx context.Context) bool
	// Checked is called after each check, and starts to free space if that is necessary. It must not block.
	Checked func()
	// Refuse returns the error for a command that would use the reserve.
	Refuse func(ctx context.Context, size int64) error
	// IsShort finds out whether a voter that has refused wire.Room lacks room. ask sends a request to that voter; see
	// muster.Node.Ask. IsShort may be nil.
	IsShort func(ask func(request []byte) ([]byte, error)) bool
	// Why returns reasons for muster.Node.Why. It may be nil.
	Why func() []event.Reason
}

// State is the result of a check of the disks.
type State struct {
	Space       // on this member
	Spared bool // this member lacks room or soon will, but the others can commit commands without it
}

// Space is one measurement of a member's disk, and of the reserve that the member must keep on it.
type Space struct {
	Total Amount // zero bytes: unknown; zero inodes: the file system has no such limit
	Free  Amount
	Held  Amount // by the ballast, and not part of Free
	Needs
}

// Needs is the part of the reserve that depends on the state machine.
type Needs struct {
	Work    Amount // for the work that frees space, such as a snapshot or a compaction
	Begun   int64  // bytes that such work has written so far; they count as available
	Ballast Amount // also for that work, but held in files until a write needs it
	Start   Amount // held in files until the next start; neither needed nor available before

	// Spendable is the number of bytes of the reserve that one large command may take. Further commands are then refused.
	Spendable int64
	// MinHeadroom is the headroom below which the member has no room for commands. It is positive while the member
	// recovers from a shortage, and negative while space is about to be freed.
	MinHeadroom Amount

	Unsavable, Sending, Undecided bool // see wire.RoomReply
}

// MarginInodes is the number of inodes that a member keeps free for a new log segment, and for the files of a snapshot.
const MarginInodes = 24

// Add returns a + b.
func (a Amount) Add(b Amount) Amount { return Amount{a.Bytes + b.Bytes, a.Inodes + b.Inodes} }

// Sub returns a - b.
func (a Amount) Sub(b Amount) Amount { return Amount{a.Bytes - b.Bytes, a.Inodes - b.Inodes} }

// Margin returns the part of the reserve that is for the commands in flight and for small files.
func (s Space) Margin() Amount { return Amount{Margin(s.Total.Bytes), MarginInodes} }

// Needed returns the size of the reserve.
func (s Space) Needed() Amount { return s.Margin().Add(s.Work).Add(s.Ballast) }

// Available returns the space that the member can use, including its reserve.
func (s Space) Available() Amount {
	releasable := s.Held.Sub(s.Start)
	return s.Free.Add(Amount{s.Begun + max(releasable.Bytes, 0), max(releasable.Inodes, 0)})
}

// Headroom returns the available space beyond the reserve. It is negative while space is short.
func (s Space) Headroom() Amount { return s.Available().Sub(s.Needed()) }

// less reports whether a has fewer bytes or inodes than b. Each is compared only if the file system limits it.
func (s Space) less(a, b Amount) bool {
	return s.Total.Bytes > 0 && a.Bytes < b.Bytes || s.Total.Inodes > 0 && a.Inodes < b.Inodes
}

// Fluctuation returns how much the free space varies in normal operation: the log grows, and each snapshot shortens it.
func (s Space) Fluctuation() Amount { return Amount{3 * s.Margin().Bytes, MarginInodes} }

// Plentiful reports whether the headroom exceeds its normal fluctuation.
func (s Space) Plentiful() bool { return !s.less(s.Headroom(), s.Fluctuation()) }

// Tight reports whether space is short, or will be soon.
func (s Space) Tight() bool { return s.less(s.Headroom(), s.Margin()) }

// Short reports whether less space is available than the reserve needs.
func (s Space) Short() bool { return s.less(s.Headroom(), Amount{}) }

// LacksRoom reports whether the member has no room for commands.
func (s Space) LacksRoom() bool { return s.less(s.Headroom(), s.MinHeadroom) }

// NearlyFull reports whether writes will soon have to wait for space.
func (s Space) NearlyFull() bool { return s.Short() && s.less(s.Free, s.Margin()) }
