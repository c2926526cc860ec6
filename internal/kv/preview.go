package kv

import (
	"math"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/auth"
	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/storehooks"
	"github.com/musterhq/muster/statemachine"
)

// This file lets leases be renewed while a slow command blocks Apply, possibly for many seconds. The store tracks the
// unapplied lease and user commands in the log, and predicts their effect.

var _ storehooks.Previewer = (*Store)(nil)

// previewed is a command that is in the Raft log, but not applied yet.
type previewed struct {
	index  uint64
	serial uint64 // rises in the order of the log, also within an entry that has several commands
	*command
}

// maxPreviewed limits how many unapplied commands of the Raft log a previewList tracks. If more are waiting,
// predictions about leases and users are uncertain until the commands that didn't fit are applied.
const maxPreviewed = 100_000

// preview holds the commands about leases and users that are in the Raft log, but not applied yet.
type preview struct {
	leases, users previewList // the commands that can change leases, and those that can change users
	logins        previewList // a separate list, because there may be many logins, and a token needs only one of them
	serial        uint64      // the serial of the last command; only Preview uses this field

	// wholeAuth and partialAuth cache the last results of Store.AuthOutlook, which predicts the users and roles after
	// all unapplied commands or after some of them. Each lease renewal needs such a prediction.
	wholeAuth, partialAuth atomic.Pointer[cachedAuthOutlook]
}

func (p *preview) lists() [3]*previewList { return [...]*previewList{&p.leases, &p.users, &p.logins} }

// previewList lists commands that are in the Raft log but not applied yet, in log order.
type previewList struct {
	mu      sync.Mutex
	list    []previewed // the elements never change, so readers need no copy
	missing gap
}

// gap is a range of Raft log indexes whose unapplied commands may be missing from a previewList. The zero gap is empty.
type gap struct{ first, last uint64 }

// overlaps reports whether g overlaps the index range (applied, through].
func (g gap) overlaps(applied, through uint64) bool {
	return max(g.first, applied+1) <= min(g.last, through)
}

// extend makes g contain the indexes from first to last.
func (g *gap) extend(first, last uint64) {
	if g.last != 0 {
		first, last = min(first, g.first), max(last, g.last)
	}
	*g = gap{first, last}
}

// Preview implements [storehooks.Previewer].
func (s *Store) Preview(first uint64, entries []statemachine.Entry) {
	p := &s.preview
	for _, l := range p.lists() {
		l.dropFrom(first)
	}
	for _, e := range entries {
		c := decodeForPreview(e)
		if c == nil || e.Index <= engineOf(s).State().Applied {
			continue
		}
		p.serial++
		next := previewed{e.Index, p.serial, c}
		if _, login := c.request.(*pb.InternalAuthenticateRequest); login {
			p.logins.add(next)
			continue
		}
		p.leases.add(next)
		if c.op == opAuth || c.op == opMigration {
			p.users.add(next)
		}
	}
}

// PreviewGap implements [storehooks.Previewer].
func (s *Store) PreviewGap(first, last uint64) {
	for _, l := range s.preview.lists() {
		l.mu.Lock()
		l.missing.extend(first, last)
		l.mu.Unlock()
	}
}

// decodeForPreview decodes a command if leases or users may depend on it, and returns nil otherwise.
func decodeForPreview(e statemachine.Entry) *command {
	_, b := splitStamp(e.Command)
	if _, b, _ = splitCaller(b); len(b) == 0 {
		return nil
	}
	switch b[0] {
	case opMigration: // a step can be large, so only its users are kept
		return &command{op: opMigration, step: &migrationstate.Step{Auth: migrationstate.DecodeAuth(b[1:])}}
	case opLeaseGrant, opLeaseRevoke, opLeaseCheckpoint, opAuth, opAlarm:
		if c, err := decodeCommand(e, nil); err == nil { // Apply handles the error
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
		p.missing.extend(c.index, c.index)
	}
}

// commands returns the unapplied commands, and the range of log indexes for which the list may be incomplete. Call it
// before reading the applied state. A command that is applied between the two reads then appears in both, rather than
// in neither.
func (p *previewList) commands() ([]previewed, gap) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.list, p.missing
}

// dropFrom forgets the commands at or after index, because they were removed from the Raft log.
func (p *previewList) dropFrom(index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for n := len(p.list); n > 0 && p.list[n-1].index >= index; n-- {
		p.list = slices.Clip(p.list[:n-1])
	}
	if index <= p.missing.first {
		p.missing = gap{}
	} else {
		p.missing.last = min(p.missing.last, index-1)
	}
}

// dropThrough forgets the commands up to and including index, because they have been applied.
func (p *previewList) dropThrough(index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.list) > 0 && p.list[0].index <= index {
		p.list = p.list[1:]
	}
	if len(p.list) == 0 {
		p.list = nil
	}
	if p.missing.last <= index {
		p.missing = gap{}
	}
}

func (p *preview) dropThrough(index uint64) {
	for _, l := range p.lists() {
		l.dropThrough(index)
	}
}

// upTo returns the number of commands whose index is at most the given one.
func upTo(commands []previewed, index uint64) int {
	return sort.Search(len(commands), func(i int) bool { return commands[i].index > index })
}

// mayMigrate reports whether a store in state st could accept leases or users migrated from etcd. The store must be
// either read-only for a migration, or new, with no key ever written; see applier.fits.
func mayMigrate(st *engine.State) bool { return st.Migration.ReadOnly() || st.Current <= 1 }

// LeaseOutlook is the predicted state of a lease after this member has applied its log.
type LeaseOutlook struct {
	Lease        // valid if Exists is true
	Exists  bool // valid if Certain is true
	Certain bool // false if only applying the log can show the outcome
}

// LeaseOutlook predicts the state of a lease after the remaining commands in the log are applied. The caller must pass
// an index that is known to be committed.
func (s *Store) LeaseOutlook(id int64, committed uint64) LeaseOutlook {
	commands, missing := s.preview.leases.commands()
	if missing.overlaps(engineOf(s).State().Applied, math.MaxUint64) {
		return LeaseOutlook{}
	}
	l := &s.leases
	l.mu.RLock()
	lease, exists := l.byID[id]
	order := l.published
	l.mu.RUnlock()

	// Track alarms and users too, because they can make a lease command fail: alarms block grants and revocations, and
	// a user other than root may lack the permission to revoke.
	alarms, users, usersChange := s.Alarms(), s.Auth(), false
	var firstChange uint64 // the index of the first command about the lease
	for _, c := range commands {
		changes, certain := false, c.index <= committed
		switch r := c.request.(type) {
		case nil:
			changes, certain = mayMigrate(engineOf(s).State()), false
		case *pb.AlarmRequest:
			alarms = alarmsAfter(alarms, r)
		case *pb.LeaseGrantRequest:
			if changes = r.GetID() == id && !exists; changes {
				lease, exists = Lease{ID: id, TTL: max(r.GetTTL(), 1)}, true
				certain = certain && len(alarms) == 0 && id != 0 && lease.TTL <= etcdsnap.MaxLeaseTTL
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
	if firstChange != 0 && firstChange <= engineOf(s).State().Applied {
		return LeaseOutlook{} // the command was applied meanwhile, and may have been refused in an earlier state
	}
	return LeaseOutlook{Lease: lease, Exists: exists, Certain: true}
}

// AuthOutlook is the predicted state of the users, roles and login tokens at a log index. It must not be changed.
type AuthOutlook struct {
	Auth    *Auth
	Applied uint64 // the index of the state from which the prediction starts
	Changes bool   // users or roles differ from that state, or Certain is false
	Certain bool   // false if only applying the log can show the outcome

	// Common holds only the permissions that exist in the applied state and also after each unapplied command. So it is
	// safe to use without knowing which of those commands will be committed. It has the applied state's auth revision.
	Common *Auth
	// Partial is true if the field Common does not reflect every unapplied command, for example because a snapshot is
	// not installed yet. Common may then permit a request that one of those commands forbids.
	Partial bool

	before *Auth       // the users at Applied
	logins []previewed // the logins after Applied, including those that will be refused

	// These fields hold the serial numbers (previewed.serial) of unapplied commands that can invalidate a login
	// token. Login uses them to tell whether a token was granted before such a command.
	revisions    []uint64          // the commands that raise the revision of the users
	loggedOut    map[string]uint64 // for each user, the last command that invalidates the user's earlier tokens
	allLoggedOut uint64            // the last command that invalidates all earlier tokens, or 0
}

// Login returns the user for a token whose login is in the log but not yet applied. It returns false if there is no
// such login, or the token is no longer valid. The token must be in the form passed to [Tokens.Grant].
func (o AuthOutlook) Login(token string) (user string, ok bool) {
	index, err := strconv.ParseUint(token[strings.LastIndexByte(token, '.')+1:], 10, 64)
	if err != nil || index == 0 {
		return "", false
	}
	for _, c := range o.logins[upTo(o.logins, index-1):upTo(o.logins, index)] {
		name := c.request.(*pb.InternalAuthenticateRequest).GetName()
		changesBefore, _ := slices.BinarySearch(o.revisions, c.serial)
		outdated := c.caller.Revision < o.before.Revision()+uint64(changesBefore) // see mayRunAuth
		if outdated || c.serial < max(o.allLoggedOut, o.loggedOut[name]) {
			continue
		}
		// Execute the unapplied login to find out which token it grants. o.Auth also includes the commands that follow
		// the login in the log, but the check above has shown that none of them affects this login.
		_, _, resp, err := o.Auth.Apply(c.request, c.index, nil)
		if err == nil && resp.(*pb.AuthenticateResponse).GetToken() == token {
			return name, true
		}
	}
	return "", false
}

// LogsOut reports whether an unapplied command in the log invalidates the user's existing login tokens.
func (o AuthOutlook) LogsOut(user string) bool { return o.allLoggedOut != 0 || o.loggedOut[user] != 0 }

// Affects reports whether an unapplied command in the log may revoke a login token, password or permission of the user.
// The name "" stands for an anonymous caller. If o.Certain is false, Affects considers only the commands whose effect
// could be predicted.
func (o AuthOutlook) Affects(user string) bool {
	return o.Auth.Enabled() && (o.LogsOut(user) || !auth.SameUser(o.before, o.Auth, user))
}

// cachedAuthOutlook caches the users and roles predicted by [Store.AuthOutlook], excluding login tokens. It is valid
// until the applied state or the list of unapplied commands changes.
type cachedAuthOutlook struct {
	AuthOutlook
	state *engine.State
	last  uint64 // the serial number of the command
}

// AuthOutlook predicts what the users, roles and login tokens will be once the log is applied up to the given index. If
// it already is, the result is the current state.
func (s *Store) AuthOutlook(through uint64) AuthOutlook {
	// Fetch the list of unapplied logins first, and then that of unapplied changes to users. Both lists may grow
	// meanwhile. In the other order, a login could be seen without a change that precedes it in the log.
	logins, missingLogins := s.preview.logins.commands()
	changes, missingChanges := s.preview.users.commands()
	st := engineOf(s).State()
	o := AuthOutlook{Auth: st.Auth, Applied: st.Applied, Certain: true, Common: st.Auth, before: st.Auth}
	if through <= st.Applied {
		return o
	}
	if missingChanges.overlaps(st.Applied, through) {
		o.Changes, o.Certain, o.Partial = true, false, true
		return o
	}
	if first, end := upTo(changes, st.Applied), upTo(changes, through); first < end {
		cache, last := &s.preview.wholeAuth, changes[end-1].serial
		if end < len(changes) {
			cache = &s.preview.partialAuth
		}
		cached := cache.Load()
		if cached == nil || cached.state != st || cached.last != last {
			cached = &cachedAuthOutlook{predictAuth(st, changes[first:end]), st, last}
			cache.Store(cached)
		}
		o = cached.AuthOutlook
	}
	if missingLogins.overlaps(st.Applied, through) {
		o.Changes, o.Certain = true, false
	} else if o.Certain {
		o.logins = logins[upTo(logins, st.Applied):upTo(logins, through)]
	}
	return o
}

// predictAuth returns the users and roles that result from applying commands to st. It must accept and reject the same
// commands as applier.execute. It can ignore alarms, which never block changes of users.
func predictAuth(st *engine.State, commands []previewed) AuthOutlook {
	o := AuthOutlook{Auth: st.Auth, Applied: st.Applied, Certain: true, Common: st.Auth, before: st.Auth}
	o.loggedOut = map[string]uint64{}
	for _, c := range commands {
		if c.op == opMigration && mayMigrate(st) {
			o.Changes, o.Certain = true, false
			if a := c.step.Auth; a != nil { // the step may be refused, so only Common reflects it
				next, _, _ := auth.Replace(auth.New(), a.Enabled, a.Revision, a.Users, a.Roles) // Apply handles the error
				o.Common, o.allLoggedOut = auth.Common(o.Common, next), c.serial
			}
			continue
		}
		if c.op == opAuth && !o.Certain {
			o.Partial = true
			break
		}
		if c.op != opAuth || st.Migration.ReadOnly() || mayRunAuth(o.Auth, c.command) != nil {
			continue
		}
		next, _, _, err := o.Auth.Apply(c.request, c.index, nil)
		if err != nil {
			continue
		}
		if next.Revision() != o.Auth.Revision() {
			o.revisions = append(o.revisions, c.serial)
		}
		// Record which users this command logs out. Treat enabling authentication and adding a user as logouts too: a
		// login earlier in the log will fail, and these commands must not make it look valid.
		if next.Enabled() != o.Auth.Enabled() {
			o.allLoggedOut = c.serial
		} else if add, ok := c.request.(*pb.AuthUserAddRequest); ok {
			o.loggedOut[add.GetName()] = c.serial
		} else if user, ok := loggedOutBy(c.request); ok {
			o.loggedOut[user] = c.serial
		}
		o.Common = auth.Common(o.Common, next)
		o.Auth, o.Changes = next, o.Changes || next != o.Auth
	}
	return o
}
