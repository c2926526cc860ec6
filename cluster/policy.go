package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/units"
)

// Policy is the membership policy: how many voters the cluster should have, where, and when a silent member is
// replaced. It is stored in the log, so that every leader follows it. A zero field means the default.
type Policy struct {
	// TargetVoters is the desired number of voters, an odd number. The default is 1 for up to two members, 3 for three
	// or four members, and 5 otherwise. Members that are added or promoted as voters vote beyond that default.
	TargetVoters int `json:"target_voters,omitempty"`
	// Floor is the minimum number of voters. No automatic change and no removal may go below
	// it. The default is TargetVoters if that is set, and otherwise the number of voters with which
	// the cluster was founded, but at least 3. See [Status.Size].
	Floor int `json:"floor,omitempty"`
	// Stability is how long a learner must have responded without interruption
	// before it is promoted. The default is 10 heartbeats. A learner that fills the place
	// of a removed or wiped voter doesn't wait.
	Stability Duration `json:"stability,omitempty"`
	// DeadAfter is how long a voter must be silent before a learner is promoted in its place.
	// The silent voter is demoted to a learner. The default is 30 seconds.
	DeadAfter Duration `json:"dead_after,omitempty"`
	// RemoveAfter is how long a replaced member must be silent before it is
	// removed for good. The default is 24 hours.
	RemoveAfter Duration `json:"remove_after,omitempty"`
	// JoinExpiry is how long a new member may take to respond for the first
	// time before it is removed. The default is 10 minutes.
	JoinExpiry Duration `json:"join_expiry,omitempty"`
	// LeaderZones lists the preferred zones of the leader, best first. The
	// default is any zone.
	LeaderZones []string `json:"leader_zones,omitempty"`
	// VoterZones lists the zones whose members may vote. The default is any zone. Other members, including those
	// without a zone, are learners that store all data and are exempt from RemoveAfter. If the list changes, members in
	// the new zones take over voting and leadership once they have caught up and can tolerate a failure.
	VoterZones []string `json:"voter_zones,omitempty"`
	// Paused is the reason why automatic changes are paused, as given by the
	// operator, or "" if they aren't. Changes that operators request are still
	// made.
	Paused string `json:"paused,omitempty"`
	// Join controls which nodes may join the cluster. By default, a node needs approval if the cluster is a server's
	// and has users, unless it presents a token or certificate reserved for members. It
	// also needs approval if a port accepts anyone (see Config.AllowUnauthenticated). See also ListedOnly.
	Join JoinPolicy `json:"join,omitempty"`
	// MinCopies is the minimum number of voters that must store each write. Writes are refused while fewer voters with
	// data are healthy; a witness does not count. The default is 1.
	MinCopies int `json:"min_copies,omitempty"`

	// AllVote gives every member a vote, as in etcd, even if the number of voters is then even.
	// So a cluster of two stops if either member fails. AllVote doesn't apply to witnesses and
	// read replicas. If TargetVoters is set, it limits the number of voters. Unlike the other fields, it is
	// not stored in the log: set it in the configuration of every node.
	AllVote bool `json:"-"`
	// ListedOnly lets a node join only if it is already in the member list, as in etcd: it must have been announced, or
	// have a member's name. In a restored cluster, the founding seeds also count as listed until a member is removed.
	//
	// The check applies on top of Join if either the leader or the joining node sets ListedOnly, except while Join is
	// [JoinOpen]. The field is not stored in the log.
	ListedOnly bool `json:"-"`
}

// VotesIn reports whether p.VoterZones lets the members in a zone vote.
func (p Policy) VotesIn(zone string) bool {
	return len(p.VoterZones) == 0 || slices.Contains(p.VoterZones, zone)
}

// JoinPolicy says which new nodes a cluster adds.
type JoinPolicy string

const (
	// JoinOpen adds every node that may connect to the peer port.
	JoinOpen JoinPolicy = "open"
	// JoinApproved admits only a node that was announced with `member add`, or has the name and address of a member.
	// Until the first removal of a member, it also admits the nodes at the leader's seed addresses. A token or a
	// certificate alone is not enough.
	JoinApproved JoinPolicy = "approved"
)

// DefaultTargetVoters is the number of voters that a cluster aims for if
// [Policy.TargetVoters] is 0. A cluster with too few members aims for 3 voters, or 1.
const DefaultTargetVoters = 5

// Duration is a time.Duration whose text form is like "1m30s", or "never" for
// [Never].
type Duration time.Duration

// Never is a duration that never ends.
const Never Duration = -1

// String returns the text form of d.
func (d Duration) String() string {
	if d < 0 {
		return "never"
	}
	return time.Duration(d).String()
}

// MarshalText implements encoding.TextMarshaler.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. It also accepts days and weeks, as in 7d and 4w.
func (d *Duration) UnmarshalText(b []byte) error {
	if string(b) == "never" {
		*d = Never
		return nil
	}
	v, err := units.ParseDuration(string(b))
	if err != nil || v < 0 {
		return fmt.Errorf("%q is not a duration: want a value such as 90s, 10m, 24h or 7d, or never", b)
	}
	*d = Duration(v)
	return nil
}

// PolicyKeys returns the keys of all settings, sorted.
func PolicyKeys() []string {
	return []string{
		"dead-after", "floor", "join", "join-expiry", "leader-zones", "min-copies", "paused", "remove-after", "stability",
		"target-voters", "voter-zones",
	}
}

// Set changes one setting. An empty value restores the default. After an error
// p is unchanged. Set does not check the setting against the others; see
// [Policy.Validate].
func (p *Policy) Set(key, value string) error {
	next := *p
	var err error
	switch key {
	case "target-voters":
		if next.TargetVoters, err = number(value); err == nil && value != "" && next.TargetVoters%2 == 0 {
			err = fmt.Errorf("%d: want an odd number; an even number of voters survives no more failures than one voter less",
				next.TargetVoters)
		}
	case "floor":
		next.Floor, err = number(value)
	case "min-copies":
		next.MinCopies, err = number(value)
	case "stability":
		if next.Stability, err = duration(value); next.Stability < 0 {
			err = errors.New("never: want a duration, or else no learner would ever be promoted")
		}
	case "dead-after":
		next.DeadAfter, err = duration(value)
	case "remove-after":
		next.RemoveAfter, err = duration(value)
	case "join-expiry":
		next.JoinExpiry, err = duration(value)
	case "leader-zones":
		next.LeaderZones, err = zones(value)
	case "voter-zones":
		next.VoterZones, err = zones(value)
	case "paused":
		next.Paused = value
	case "join":
		if next.Join = JoinPolicy(value); value != "" && next.Join != JoinOpen && next.Join != JoinApproved {
			err = fmt.Errorf("%q: want %s or %s", value, JoinOpen, JoinApproved)
		}
	default:
		return fmt.Errorf("unknown setting %q: the settings are %s", key, strings.Join(PolicyKeys(), ", "))
	}
	if err != nil {
		return fmt.Errorf("%s %w", key, err)
	}
	*p = next
	return nil
}

// Get returns the value of a setting in the form that Set accepts, or "" for
// the default.
func (p *Policy) Get(key string) string {
	switch key {
	case "target-voters":
		return nonzero(p.TargetVoters)
	case "floor":
		return nonzero(p.Floor)
	case "min-copies":
		return nonzero(p.MinCopies)
	case "stability":
		return nonzero(p.Stability)
	case "dead-after":
		return nonzero(p.DeadAfter)
	case "remove-after":
		return nonzero(p.RemoveAfter)
	case "join-expiry":
		return nonzero(p.JoinExpiry)
	case "leader-zones":
		return strings.Join(p.LeaderZones, ",")
	case "voter-zones":
		return strings.Join(p.VoterZones, ",")
	case "paused":
		return p.Paused
	case "join":
		return string(p.Join)
	}
	return ""
}

// Edited returns a copy of p with edits applied. The error lists every problem with the edits or the new policy.
func (p Policy) Edited(edits map[string]string) (Policy, error) {
	p.LeaderZones, p.VoterZones = slices.Clone(p.LeaderZones), slices.Clone(p.VoterZones)
	var faults []error
	for _, key := range slices.Sorted(maps.Keys(edits)) {
		faults = append(faults, p.Set(key, edits[key]))
	}
	faults = append(faults, p.Validate())
	return p, errors.Join(faults...)
}

// Has reports whether the edits are valid, and would leave p as it is.
func (p Policy) Has(edits map[string]string) bool {
	next, err := p.Edited(edits)
	return err == nil && !slices.ContainsFunc(PolicyKeys(), func(key string) bool { return next.Get(key) != p.Get(key) })
}

// Or returns a copy of p in which every unset field has the value from o.
func (p Policy) Or(o Policy) Policy {
	for _, key := range PolicyKeys() {
		if p.Get(key) == "" {
			_ = p.Set(key, o.Get(key)) // Set accepts whatever Get returns
		}
	}
	p.AllVote = p.AllVote || o.AllVote
	p.ListedOnly = p.ListedOnly || o.ListedOnly
	return p
}

// Validate returns an error that lists all faults of the policy, or nil.
func (p Policy) Validate() error {
	var faults []error
	var again Policy
	for _, key := range PolicyKeys() {
		if err := again.Set(key, p.Get(key)); err != nil {
			faults = append(faults, err)
		}
	}
	if len(faults) == 0 && !slices.Equal(again.LeaderZones, p.LeaderZones) {
		faults = append(faults, fmt.Errorf("leader-zones %q: want the names of different zones, without commas", p.LeaderZones))
	}
	if len(faults) == 0 && !slices.Equal(again.VoterZones, p.VoterZones) {
		faults = append(faults, fmt.Errorf("voter-zones %q: want the names of different zones, without commas", p.VoterZones))
	}
	if target := cmp.Or(p.TargetVoters, DefaultTargetVoters); p.Floor > target {
		faults = append(faults, fmt.Errorf("floor %d: want 1 to target-voters (%d)", p.Floor, target))
	}
	return errors.Join(faults...)
}

func zones(s string) ([]string, error) {
	if s == "" {
		return nil, nil
	}
	all := strings.Split(s, ",")
	for i, z := range all {
		if z == "" || slices.Contains(all[:i], z) {
			return nil, fmt.Errorf("%q: want the names of different zones", s)
		}
	}
	return all, nil
}

func number(s string) (int, error) {
	if s == "" {
		return 0, nil
	}
	n, err := strconv.Atoi(s)
	if err != nil || n < 1 {
		return 0, fmt.Errorf("%q: want a positive number", s)
	}
	if n > math.MaxInt32 { // a witness on a 32-bit system could not read the policy
		return 0, fmt.Errorf("%q: want at most %d", s, math.MaxInt32)
	}
	return n, nil
}

func duration(s string) (d Duration, err error) {
	if s != "" {
		err = d.UnmarshalText([]byte(s))
	}
	return d, err
}

// nonzero returns the text form of v, or "" for 0.
func nonzero[T int | Duration](v T) string {
	if v == 0 {
		return ""
	}
	return fmt.Sprint(v)
}
