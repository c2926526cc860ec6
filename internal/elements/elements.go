// Package elements counts the elements of a request in protobuf or JSON, without decoding it.
//
// An element is an entry of a list, at any depth: a compare, an operation, a URL. Two bytes on the wire can be an
// element that takes hundreds of bytes in memory, so a limit on the size of a request doesn't limit its memory.
//
// The package does not validate its input. The decoder that runs next does that.
package elements

import (
	"errors"
	"fmt"
	"slices"
)

// MaxDepth limits the nesting of messages in protobuf, and of objects and arrays in JSON. The 128 nested transactions
// that etcd allows by default have about 256 and 384 levels.
const MaxDepth = 512

// ErrLimit matches the errors for a request that has too many elements or is nested too deeply.
var ErrLimit = errors.New("the request exceeds a limit")

var errTooDeep = fmt.Errorf("%w: it is nested more than %d levels deep", ErrLimit, MaxDepth)

// TooManyError is the [ErrLimit] for a request with more than Limit elements.
type TooManyError struct {
	Limit     int
	Outermost int // how many of the counted elements are in the request's own lists, and not in nested ones
}

// Error implements error.
func (e TooManyError) Error() string {
	return fmt.Sprintf("%v: it has more than %d elements in its lists", ErrLimit, e.Limit)
}

// Unwrap returns [ErrLimit].
func (TooManyError) Unwrap() error { return ErrLimit }

// The limits on the peer URLs of one member. Each URL is compared with those of all other members, on the event loop.
const (
	MaxPeerURLs     = 32
	MaxPeerURLBytes = 512 // a host name has at most 253
)

// CheckPeerURLs returns [ErrLimit] if a member may not have that many URLs, or such long ones.
func CheckPeerURLs(urls []string) error {
	if len(urls) > MaxPeerURLs || slices.ContainsFunc(urls, func(u string) bool { return len(u) > MaxPeerURLBytes }) {
		return fmt.Errorf("%w: a member may have at most %d peer URLs, of at most %d bytes each", ErrLimit, MaxPeerURLs, MaxPeerURLBytes)
	}
	return nil
}

// MaxSettingsBytes limits a change of the policy. A setting may be a list, such as of zones.
const MaxSettingsBytes = 16 << 10

// CheckSettings returns [ErrLimit] if the settings and their comment are too long. Without settings, it returns nil.
func CheckSettings(settings map[string]string, comment string) error {
	bytes := len(comment)
	for key, value := range settings {
		if bytes += len(key) + len(value); bytes > MaxSettingsBytes {
			return fmt.Errorf("%w: the settings and their comment are longer than %d bytes", ErrLimit, MaxSettingsBytes)
		}
	}
	return nil
}
