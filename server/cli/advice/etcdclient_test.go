package advice

import _ "unsafe" // for go:linkname

// watchContextDone is the channel that etcd's client returns from Done for the context of each watch stream. It is never
// closed. It is made outside of any bubble, so waiting for it would stop virtual time. A nil channel doesn't.
//
//go:linkname watchContextDone go.etcd.io/etcd/client/v3.valCtxCh
var watchContextDone chan struct{}

func init() { watchContextDone = nil }
