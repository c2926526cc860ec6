package typed

import (
	"log/slog"
	"time"
)

// Options configures a [Replica]. A nil *Options and zero fields mean the stated defaults.
type Options struct {
	// Codec encodes the state, the commands and the results, except for types that have the methods
	// MarshalBinary and UnmarshalBinary. Default: the encoding that the package's documentation describes.
	Codec Codec
	// Migration converts the snapshots of earlier versions of the program; see [Migrate].
	Migration *Migration

	// KeyWindow is the minimum time that the cluster remembers an idempotency key submitted on this member. A key is
	// kept a quarter longer, so that the guarantee survives two forward clock jumps of any size. While the cluster has
	// a key with a longer window, all keys are kept for that window. Default 24 hours.
	KeyWindow time.Duration
	// MaxKeys is the number of remembered idempotency keys at which this member refuses new ones with
	// [ErrTooManyKeys]. Calls that are already in flight may exceed it. A key takes about 60 bytes of memory, whatever
	// its length, plus the size of its result. Default 12 million, enough for 100 keys a second in the default window.
	MaxKeys int
	// MaxResultBytes limits the total size of the results that are remembered for idempotency keys. Above the limit the
	// oldest results are dropped, but not their keys; see [ErrResultLost]. Default 64 MiB.
	MaxResultBytes int

	// AppVersion must equal muster.Config.AppVersion. [Start] sets it.
	AppVersion int
	// Logger receives warnings and reports of panics in the apply function. If it is nil, [Start] uses
	// muster.Config.Logger. Without either, they go to [slog.Default].
	Logger *slog.Logger
}
