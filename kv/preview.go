package kv

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/kv/internal/engine"
	"github.com/musterhq/muster/statemachine"
)

// One command can keep Apply busy for many seconds, and leases must be renewed meanwhile. So the store
// remembers the commands about leases and users that are in the log but not applied, and predicts their effect.

var _ statemachine.Previewer = (*Store)(nil)

// previewed is a command that is in the log and not applied.
type previewed struct {
	index uint64
	*command
}

// maxPreviewed limits the commands in a previewList. If more are waiting, outlooks are uncertain until the commands
// that didn't fit are applied.
const maxPreviewed = 100_000

// preview holds the previewed commands.
type preview struct {
	leases, users previewList // the commands that can change leases, and those that can change users

	// The last results of AuthOutlook: for the whole log, and for a part of it. Each renewal needs them.
	wholeAuth, partialAuth atomic.Pointer[cachedAuthOutlook]
}

// previewList is a list of previewed commands, in the order of the log.
type previewList struct {
	mu      sync.Mutex
	list    []previewed // the elements never change, so readers need no copy
	skipped uint64      // the index of the last command that didn't fit, or 0; see maxPreviewed
}

// Preview implements [statemachine.Previewer].
func (s *Store) Preview(first uint64, entries []statemachine.Entry) {
	p := &s.preview
	p.leases.dropFrom(first)
	p.users.dropFrom(first)
	for _, e := range entries {
		c := decodeForPreview(e)
		if c == nil || e.Index <= s.engine.State().Applied {
			continue
		}
		if _, login := c.request.(*pb.InternalAuthenticateRequest); !login {
			p.leases.add(previewed{e.Index, c})
		}
		if c.op == opAuth || c.op == opMigration {
			p.users.add(previewed{e.Index, c})
		}
	}
}

// decodeForPreview decodes a command if leases or users may depend on it, and returns nil otherwise.
func decodeForPreview(e statemachine.Entry) *command {
	_, b := splitStamp(e.Command)
	if _, b, _ = splitCaller(b); len(b) == 0 {
		return nil
	}
	switch b[0] {
	case opMigration: // a step can be large, so only its presence is kept
		return &command{op: opMigration}
	case opLeaseGrant, opLeaseRevoke, opLeaseCheckpoint, opAuth, opAlarm:
		if c, err := decodeCommand(e); err == nil { // Apply handles the error
			return &c
		}
	}
	return nil
}

func (p *previewList) add(c previewed) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.list) < maxPreviewed {
		p.list = append(p.list, c)
	} else {
		p.skipped = c.index
	}
}

// commands returns the list, which is complete after the index skipped. A caller that reads the applied state
// afterwards misses no command, because commands are dropped only after their changes are visible.
func (p *previewList) commands() (list []previewed, skipped uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.list, p.skipped
}

// dropFrom drops the commands from an index on, which are no longer in the log.
func (p *previewList) dropFrom(index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for n := len(p.list); n > 0 && p.list[n-1].index >= index; n-- {
		p.list = slices.Clip(p.list[:n-1])
	}
	p.skipped = min(p.skipped, max(index, 1)-1)
}

// dropThrough drops the commands up to an index, which are applied.
func (p *previewList) dropThrough(index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.list) > 0 && p.list[0].index <= index {
		p.list = p.list[1:]
	}
	if len(p.list) == 0 {
		p.list = nil
	}
}

func (p *preview) dropThrough(index uint64) {
	p.leases.dropThrough(index)
	p.users.dropThrough(index)
	p.wholeAuth.Store(nil)
	p.partialAuth.Store(nil)
}

// mayMigrate reports whether a step of a migration could change leases or users; see applier.fits.
func mayMigrate(st *engine.State) bool { return st.Migration.ReadOnly() || st.Current <= 1 }

// LeaseOutlook is the predicted state of a lease after this member has applied its log.
type LeaseOutlook struct {
	Lease        // valid if Exists is true
	Exists  bool // valid if Certain is true
	Certain bool // false if only applying the log can show the outcome
}

// LeaseOutlook predicts the state of a lease after the previewed commands. The log must have been committed up to
// the given index before the call.
func (s *Store) LeaseOutlook(id int64, committed uint64) LeaseOutlook {
	commands, skipped := s.preview.leases.commands()
	if skipped > s.engine.State().Applied {
		return LeaseOutlook{}
	}
	l := &s.cached.leases
	l.mu.RLock()
	lease, exists := l.byID[id]
	order := l.published
	l.mu.RUnlock()

	// Alarms refuse grants and revocations, and a user other than root may lack the permission to revoke.
	alarms, users, usersChange := s.Alarms(), s.Auth(), false
	var firstChange uint64 // the index of the first command about the lease
	for _, c := range commands {
		changes, certain := false, c.index <= committed
		switch r := c.request.(type) {
		case nil:
			changes, certain = mayMigrate(s.engine.State()), false
		case *pb.AlarmRequest:
			alarms = alarmsAfter(alarms, r)
		case *pb.LeaseGrantRequest:
			if changes = r.GetID() == id && !exists; changes {
				lease, exists = Lease{ID: id, TTL: max(r.GetTTL(), 1)}, true
				certain = certain && len(alarms) == 0 && id != 0 && lease.TTL <= MaxLeaseTTL
			}
		case *pb.LeaseRevokeRequest:
			if changes = r.GetID() == id; changes {
				exists = false
				permitted := c.term == 0 && !usersChange && users.MayAdminister(c.caller) == nil
				certain = certain && !hasAlarm(alarms, pb.AlarmType_CORRUPT) && (permitted || c.term != 0 && c.term == order.term)
			}
		case *pb.LeaseCheckpointRequest:
			if next := (leaseOrder{c.term, c.seq}); next.follows(order) {
				order = next
				for _, checkpoint := range r.GetCheckpoints() {
					if checkpoint.GetID() == id {
						changes, lease.Remaining = true, max(checkpoint.GetRemaining_TTL(), 0)
					}
				}
			}
		default:
			usersChange = true
		}
		if changes && !certain {
			return LeaseOutlook{}
		}
		if changes && firstChange == 0 {
			firstChange = c.index
		}
	}
	if firstChange != 0 && firstChange <= s.engine.State().Applied {
		return LeaseOutlook{} // the command was applied meanwhile, and may have been refused in an earlier state
	}
	return LeaseOutlook{Lease: lease, Exists: exists, Certain: true}
}

// PendingExpiries returns the number of previewed commands that revoke an expired lease.
func (s *Store) PendingExpiries() (n int) {
	commands, _ := s.preview.leases.commands()
	for _, c := range commands {
		if c.op == opLeaseRevoke && c.term != 0 {
			n++
		}
	}
	return n
}

// AuthOutlook is the predicted state of the users, roles and login tokens at a log index. It must not be changed.
type AuthOutlook struct {
	Auth    *Auth
	Applied uint64 // the index of the state from which the prediction starts
	Changes bool   // users or roles differ from that state, or Certain is false
	Certain bool   // false if only applying the log can show the outcome

	logins       map[string]string // the user of each token that is granted after Applied, and is still valid
	loggedOut    map[string]bool   // the users whose earlier tokens are invalid
	allLoggedOut bool
}

// Login returns the user of a token that a previewed command grants. The token is that of [Tokens.Grant].
func (o AuthOutlook) Login(token string) (user string, ok bool) {
	user, ok = o.logins[token]
	return user, ok
}

// LogsOut reports whether a previewed command invalidates the tokens that the user had at the index Applied.
func (o AuthOutlook) LogsOut(user string) bool { return o.allLoggedOut || o.loggedOut[user] }

// cachedAuthOutlook is the outlook from an applied state up to a command.
type cachedAuthOutlook struct {
	AuthOutlook
	state *engine.State
	last  *command
}

// AuthOutlook predicts the users, roles and login tokens after the previewed commands up to the index through. If
// the store has applied that index, the result is its current state.
func (s *Store) AuthOutlook(through uint64) AuthOutlook {
	commands, skipped := s.preview.users.commands()
	st, cache := s.engine.State(), &s.preview.wholeAuth
	if min(skipped, through) > st.Applied {
		return AuthOutlook{Auth: st.Auth, Applied: st.Applied, Changes: true}
	}
	for i, c := range slices.Backward(commands) {
		switch {
		case c.index <= st.Applied:
		case c.index > through:
			cache = &s.preview.partialAuth
		default:
			o := cache.Load()
			if o == nil || o.state != st || o.last != c.command {
				o = &cachedAuthOutlook{predictAuth(st, commands[:i+1]), st, c.command}
				cache.Store(o)
			}
			return o.AuthOutlook
		}
	}
	return AuthOutlook{Auth: st.Auth, Applied: st.Applied, Certain: true}
}

// predictAuth returns the users, roles and login tokens that result from applying commands to st. It must decide as
// applier.execute does.
func predictAuth(st *engine.State, commands []previewed) AuthOutlook {
	o := AuthOutlook{Auth: st.Auth, Applied: st.Applied, Certain: true, logins: map[string]string{}, loggedOut: map[string]bool{}}
	for _, c := range commands {
		if c.index <= st.Applied {
			continue
		}
		if c.op == opMigration && mayMigrate(st) {
			o.Changes, o.Certain = true, false
			break
		}
		login, isLogin := c.request.(*pb.InternalAuthenticateRequest)
		if c.op != opAuth || !isLogin && st.Migration.ReadOnly() || mayRunAuth(o.Auth, c.command) != nil {
			continue
		}
		next, _, resp, err := o.Auth.Apply(c.request, c.index, nil)
		if err != nil {
			continue
		}
		o.Auth, o.Changes = next, o.Changes || next != o.Auth
		if isLogin {
			o.logins[resp.(*pb.AuthenticateResponse).GetToken()] = login.GetName()
		} else if _, disables := c.request.(*pb.AuthDisableRequest); disables {
			o.allLoggedOut = true
			clear(o.logins)
		} else if user, ok := loggedOutBy(c.request); ok {
			o.loggedOut[user] = true
			maps.DeleteFunc(o.logins, func(_, owner string) bool { return owner == user })
		}
	}
	return o
}
