package history

import (
	"fmt"
	"time"

	"github.com/anishathalye/porcupine"
	"google.golang.org/protobuf/proto"
)

// Request is one request to an etcd store, with its response.
type Request struct {
	ID     int // unique in the history
	Client int
	What   proto.Message // a request of etcd's KV or Lease service
	Call   int64
	Return int64 // time of the response if Happened; math.MaxInt64 if the client received none
	Fate   Fate
	Answer string // response in the form of Answer if Happened; "" if the client received none
}

// String describes the request in one line.
func (r Request) String() string {
	return fmt.Sprintf("#%d client %d %T %v: %s%s", r.ID, r.Client, r.What, r.What, r.Answer, formatTimes(r.Call, r.Return))
}

func (r Request) fate() Fate { return r.Fate }

func (r Request) operation() porcupine.Operation {
	return porcupine.Operation{ClientId: r.Client, Input: r, Call: r.Call, Return: r.Return}
}

// etcdStore is the linearizability model of a whole store. Each operation's input is a
// [Request], which includes the response, so porcupine's output value is unused.
var etcdStore = porcupine.Model{
	Init: func() any { return NewEtcd() },
	Step: func(state, input, _ any) (bool, any) {
		r := input.(Request) //nolint:forcetypeassert // Request.operation sets it
		next, answer := state.(*Etcd).Do(r.What)
		return r.Answer == "" || r.Answer == answer, next
	},
	Equal: func(a, b any) bool { return a.(*Etcd).same(b.(*Etcd)) },
}

// CheckEtcd is like [Check] for requests to an etcd store that was empty at first. It
// also checks the revisions in the responses.
func CheckEtcd(all []Request, patience time.Duration) error {
	rs, err := happened(all)
	if err != nil {
		return err
	}
	return check(etcdStore, rs, patience)
}
