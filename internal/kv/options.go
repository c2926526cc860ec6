package kv

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/warnings"
)

// Options configure a [Store]. The zero value is ready to use.
type Options struct {
	FS         vfs.FS       // nil: the file system of the operating system
	CacheBytes int64        // largest size of the block cache, including the memtables; 0: 128 MiB
	FlushBytes int64        // usual size of a flush under heavy writes, which is four memtables; 0: 8 MiB
	Logger     *slog.Logger // nil: warnings and errors go to slog.Default
	Tokens     Tokens       // stores the tokens of users; nil: don't store them

	// BlobFiles makes the store keep values of 1 KiB or more in blob files, which merges of its tables don't rewrite.
	// This is store format 2. Each member has its own setting: every store reads blob files, and keeps those that it already
	// has, or gets with a snapshot, while their values are in use.
	BlobFiles bool

	// TempDir is the directory for temporary copies of the store, such as those of
	// Export. The default is the store's own directory, where Open deletes copies that
	// a crash has left. With another FS, the default is [os.TempDir].
	TempDir string

	// MaxResponseBytes limits the memory for the keys and values in the replies of one call of Apply. A command that
	// exceeds it is still applied, but its reply is [ErrResponseDropped]. So the limit doesn't affect the state, and may
	// differ between members. Replies of up to 4 MiB are always built. A [SizeError] of a transaction
	// that needs more may report too few bytes, but more than this. 0 means no limit.
	MaxResponseBytes int64

	// OnCommit is called with the time that it took to write a batch to the storage
	// engine. This is a few microseconds, unless the engine delays writes because
	// the disk is too slow for its flushes. OnCommit is called by the goroutine
	// that calls Apply, and must not block. It may be nil.
	OnCommit func(time.Duration)

	// OnExecute, if non-nil, is called before Apply executes any request other than a single put. The returned
	// function, if non-nil, is called afterward. The two functions must not block or retain the request.
	OnExecute func(Caller, proto.Message) (done func())

	// OnGrant is called when Apply has granted a lease. It must not block. It may be nil.
	OnGrant func(Lease)

	// OnChange is called at the end of Open, Apply and Restore, when readers can see the
	// new state. It may read the store, but must not block. It may be nil.
	OnChange func()

	// Fatal is called, at most once, when the storage engine can't write its
	// manifest and must not continue. It should report the error and end the
	// process. If Fatal is nil or returns, the store panics.
	Fatal func(error)
}

func (o Options) withDefaults() Options {
	if o.FS == nil || o.FS == vfs.Default {
		o.FS = engine.OS
	}
	o.CacheBytes = cmp.Or(max(o.CacheBytes, 0), 128<<20)
	o.FlushBytes = cmp.Or(max(o.FlushBytes, 0), 8<<20)
	o.Logger = cmp.Or(o.Logger, warnings.Logger)
	if o.Tokens == nil {
		o.Tokens = noTokens{}
	}
	return o
}
