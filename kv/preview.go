package kv

import (
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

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

// preview holds the previewed commands on which leases and users depend.
type preview struct {
	mu   sync.Mutex
	list []previewed // in the order of the log; the elements never change, so readers need no copy
}

// Preview implements [statemachine.Previewer].
func (s *Store) Preview(first uint64, entries []statemachine.Entry) {
	var added []previewed
	for _, e := range entries {
		if c := decodeForPreview(e); c != nil && e.Index > s.engine.State().Applied {
			added = append(added, previewed{e.Index, c})
		}
	}
	p := &s.preview
	p.mu.Lock()
	defer p.mu.Unlock()
	for n := len(p.list); n > 0 && p.list[n-1].index >= first; n-- {
		p.list = slices.Clip(p.list[:n-1])
	}
	p.list = append(p.list, added...)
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

// commands returns the previewed commands. A caller that reads the applied state afterwards misses no command,
// because commands are dropped only after their changes are visible.
func (p *preview) commands() []previewed {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.list
}

// dropThrough drops the commands up to an index, which are applied.
func (p *preview) dropThrough(index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.list) > 0 && p.list[0].index <= index {
		p.list = p.list[1:]
	}
	if len(p.list) == 0 {
		p.list = nil
	}
}

// mayMigrate reports whether a step of a migration could change leases or users; see applier.fits.
func (s *Store) mayMigrate() bool { return s.Migration().ReadOnly() || s.engine.State().Current <= 1 }

// LeaseOutlook is what a lease will be when this member has applied its log.
type LeaseOutlook struct {
	Lease        // valid if Exists is true
	Exists  bool // valid if Certain is true
	Certain bool // false if only applying the log can show the outcome
}

// LeaseOutlook returns what a lease will be after the previewed commands. The log must have been committed up to
// the given index before the call.
func (s *Store) LeaseOutlook(id int64, committed uint64) LeaseOutlook {
	commands := s.preview.commands()
	l := &s.cached.leases
	l.mu.RLock()
	lease, exists := l.byID[id]
	order := l.published
	l.mu.RUnlock()

	// An alarm refuses grants and revocations, and other users may lack the permission to revoke.
	alarm, users, usersChange := len(s.Alarms()) > 0, s.Auth(), false
	var firstChange uint64 // the index of the first command about the lease
	for _, c := range commands {
		changes, certain := false, c.index <= committed
		switch r := c.request.(type) {
		case nil:
			changes, certain = s.mayMigrate(), false
		case *pb.AlarmRequest:
			alarm = alarm || r.GetAction() != pb.AlarmRequest_GET
		case *pb.LeaseGrantRequest:
			if changes = r.GetID() == id && !exists; changes {
				lease, exists = Lease{ID: id, TTL: max(r.GetTTL(), 1)}, true
				certain = certain && !alarm && id != 0 && lease.TTL <= MaxLeaseTTL
			}
		case *pb.LeaseRevokeRequest:
			if changes = r.GetID() == id; changes {
				exists = false
				permitted := c.term == 0 && !usersChange && users.MayAdminister(c.caller) == nil
				certain = certain && !alarm && (permitted || c.term != 0 && c.term == order.term)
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
		case *pb.InternalAuthenticateRequest:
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
	for _, c := range s.preview.commands() {
		if c.op == opLeaseRevoke && c.term != 0 {
			n++
		}
	}
	return n
}

// AuthOutlook is what the users and roles will be when this member has applied its log, if all of it is committed.
type AuthOutlook struct {
	Auth      *Auth
	Changes   bool     // the log may change users or roles, so Auth may differ from [Store.Auth]
	LoggedOut []string // the users whose tokens will be invalidated
}

// AuthOutlook returns what the users and roles will be after the previewed commands.
func (s *Store) AuthOutlook() AuthOutlook {
	commands := s.preview.commands()
	st := s.engine.State()
	o := AuthOutlook{Auth: st.Auth}
	for _, c := range commands {
		if _, login := c.request.(*pb.InternalAuthenticateRequest); login || c.index <= st.Applied {
			continue
		}
		if c.op == opMigration && s.mayMigrate() {
			o.Changes = true
		}
		if c.op != opAuth || o.Auth.MayAdminister(c.caller) != nil {
			continue
		}
		next, _, _, err := o.Auth.Apply(c.request, c.index, nil)
		if err != nil || next == o.Auth {
			continue
		}
		o.Auth, o.Changes = next, true
		if user, ok := loggedOutBy(c.request); ok {
			o.LoggedOut = append(o.LoggedOut, user)
		}
	}
	return o
}

// PendingLogin returns the user to whom a previewed command will grant a token. The token consists of the
// command's SimpleToken and its log index. ok is false if there is no such command, or if the log changes users.
func (s *Store) PendingLogin(simpleToken string, index uint64) (user string, ok bool) {
	for _, c := range s.preview.commands() {
		r, login := c.request.(*pb.InternalAuthenticateRequest)
		if login && c.index == index && r.GetSimpleToken() == simpleToken {
			o := s.AuthOutlook()
			return r.GetName(), !o.Changes && o.Auth.Enabled() && o.Auth.Revision() == c.caller.Revision
		}
	}
	return "", false
}
