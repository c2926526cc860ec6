package kv

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/statemachine"
)

func TestAuthOutlookEqualsTheAppliedState(t *testing.T) {
	tokens, random := tokenMap{}, rand.New(rand.NewPCG(1, 2))
	s, names := openDriver(t, Options{FS: vfs.NewMem(), Tokens: tokens}).Store, []string{"root", "root", "ann"}
	logins := 0
	alarms := []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT}
	for index := uint64(0); index < 2000; {
		var entries []statemachine.Entry
		for range 1 + random.IntN(8) {
			index++
			name := names[random.IntN(len(names))]
			login := &pb.InternalAuthenticateRequest{Name: name, SimpleToken: "t"}
			requests := []proto.Message{
				login, login, login, &pb.AuthEnableRequest{}, &pb.AuthDisableRequest{}, &pb.AuthUserAddRequest{Name: name},
				&pb.AuthUserGrantRoleRequest{User: name, Role: "root"}, &pb.AuthUserDeleteRequest{Name: name},
				&pb.AuthUserChangePasswordRequest{Name: name},
			}
			command, err := Encode(requests[random.IntN(len(requests))])
			if err != nil {
				t.Fatal(err)
			}
			if random.IntN(20) == 0 {
				action := pb.AlarmRequest_ACTIVATE + pb.AlarmRequest_AlarmAction(random.IntN(2))
				if command, err = Encode(&pb.AlarmRequest{Action: action, Alarm: alarms[random.IntN(2)]}); err != nil {
					t.Fatal(err)
				}
			}
			caller := Caller{Name: names[random.IntN(len(names))], Revision: s.Auth().Revision() + random.Uint64N(3)}
			entries = append(entries, statemachine.Entry{Index: index, Command: EncodeAs(caller, command)})
		}
		s.Preview(entries[0].Index, entries)
		var outlooks []AuthOutlook
		for _, e := range entries {
			outlooks = append(outlooks, s.AuthOutlook(e.Index))
		}
		before := maps.Clone(tokens)
		for i, e := range entries {
			if _, err := s.Apply(e.Index, entries[i:i+1]); err != nil {
				t.Fatal(err)
			}
			o, got := outlooks[i], s.Auth()
			if o.Auth.Revision() != got.Revision() || o.Auth.Enabled() != got.Enabled() || !slices.Equal(o.Auth.Users(), got.Users()) {
				t.Fatalf("index %d: predicted the users %+v, got %+v", e.Index, o.Auth, got)
			}
			predicted := maps.Clone(before)
			maps.DeleteFunc(predicted, func(_, user string) bool { return o.LogsOut(user) })
			for _, granting := range entries {
				token := fmt.Sprint("t.", granting.Index)
				if user, ok := o.Login(token); ok {
					predicted[token] = user
					logins++
				}
			}
			if !maps.Equal(predicted, tokens) {
				t.Fatalf("index %d: predicted the tokens %v, got %v", e.Index, predicted, tokens)
			}
		}
	}
	if logins == 0 {
		t.Error("no login has succeeded")
	}
}

func TestPreviewIsBounded(t *testing.T) {
	s := openDriver(t, Options{FS: vfs.NewMem()}).Store
	revoke, err := Encode(&pb.LeaseRevokeRequest{ID: 1})
	if err != nil {
		t.Fatal(err)
	}
	s.Preview(1, slices.Repeat([]statemachine.Entry{{Index: 1, Command: revoke}}, maxPreviewed))
	s.Preview(2, []statemachine.Entry{{Index: 2, Command: revoke}})
	if list, _ := s.preview.leases.commands(); len(list) != maxPreviewed {
		t.Errorf("the store keeps %d commands", len(list))
	}
	if !s.AuthOutlook(2).Certain {
		t.Error("commands about leases make the users uncertain")
	}
	for applied := range uint64(3) {
		if _, err := s.Apply(applied, nil); err != nil {
			t.Fatal(err)
		}
		if o := s.LeaseOutlook(2, 2); o.Certain != (applied == 2) {
			t.Errorf("at index %d, the outlook is %+v", applied, o)
		}
	}
}

// previewAuth previews requests of root in one entry of the log, and returns their commands.
func previewAuth(t *testing.T, s *Store, index uint64, requests ...proto.Message) (entries []statemachine.Entry) {
	for _, r := range requests {
		command, err := Encode(r)
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, statemachine.Entry{Index: index, Command: EncodeAs(Caller{Name: "root", Revision: 99}, command)})
	}
	s.Preview(index, entries)
	return entries
}

var enableAuthRequests = []proto.Message{
	&pb.AuthUserAddRequest{Name: "root"}, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}, &pb.AuthEnableRequest{},
}

func TestOrderOfLoginsWithinAnEntry(t *testing.T) {
	s := openDriver(t, Options{FS: vfs.NewMem()}).Store
	previewAuth(t, s, 1, enableAuthRequests...)
	previewAuth(t, s, 2, &pb.InternalAuthenticateRequest{Name: "root", SimpleToken: "old"},
		&pb.AuthUserChangePasswordRequest{Name: "root"}, &pb.InternalAuthenticateRequest{Name: "root", SimpleToken: "new"})
	for token, want := range map[string]bool{"old.2": false, "new.2": true, "new.1": false, "other.2": false, "new": false} {
		if _, ok := s.AuthOutlook(2).Login(token); ok != want {
			t.Errorf("the token %s is valid: %t", token, ok)
		}
	}
}

// etcd's client logs in for each stream, so many logins may wait for a stalled applier.
func TestCostOfLoginIsIndependentOfPendingLogins(t *testing.T) {
	s := openDriver(t, Options{FS: vfs.NewMem()}).Store
	previewAuth(t, s, 1, enableAuthRequests...)
	index := uint64(1)
	login := func() {
		index++
		previewAuth(t, s, index, &pb.InternalAuthenticateRequest{Name: "root", SimpleToken: "t"})
		if _, ok := s.AuthOutlook(index).Login(fmt.Sprint("t.", index)); !ok {
			t.Fatalf("the login at index %d is refused", index)
		}
	}
	if first, later := testing.AllocsPerRun(300, login), testing.AllocsPerRun(300, login); later > first+20 {
		t.Errorf("a login needs %v allocations at first, and then %v", first, later)
	}
}

// An uncertain outlook has the applied users, for whom authentication may be disabled. So a gap must not make the
// indexes before it uncertain.
func TestOutlookIsCertainUpToAGap(t *testing.T) {
	for name, open := range map[string]func(*Store){
		"snapshot": func(s *Store) { s.PreviewGap(2, 3) },
		"too many commands": func(s *Store) {
			entries := previewAuth(t, s, 3, &pb.InternalAuthenticateRequest{Name: "root"})
			s.Preview(3, slices.Repeat(entries, maxPreviewed+1))
		},
	} {
		s := openDriver(t, Options{FS: vfs.NewMem()}).Store
		previewAuth(t, s, 1, enableAuthRequests...)
		open(s)
		if o := s.AuthOutlook(1); !o.Certain || !o.Auth.Enabled() {
			t.Errorf("%s: the outlook before the gap is %+v", name, o)
		}
		if s.AuthOutlook(4).Certain {
			t.Errorf("%s: the outlook after the gap is certain", name)
		}
		if s.Preview(2, nil); !s.AuthOutlook(4).Certain {
			t.Errorf("%s: the gap remains after its entries were replaced", name)
		}
	}
}

// A server receives requests while its node closes the store. To those requests, the cluster must not
// appear to have no users or leases.
func TestClosedStoreKeepsItsLastState(t *testing.T) {
	d := newDriver(t)
	d.do(&pb.LeaseGrantRequest{ID: 7, TTL: 60})
	d.setQuota("/a/", 10, 0)
	d.setJournal(journal.Command{On: true, Record: []byte("{}")})
	next, version := d.Applied()+1, d.Journal().State().Version
	previewAuth(t, d.Store, next, enableAuthRequests...)
	must(t, d.Close())

	if !d.AuthOutlook(next).Auth.Enabled() {
		t.Error("the committed command that enables authentication is forgotten")
	}
	if _, ok := d.Lease(7); !ok {
		t.Error("the lease is gone")
	}
	d.expectQuotas(Quota{Prefix: "/a/", MaxKeys: 10})
	if got := d.Journal().State().Version; got != version || got == 0 {
		t.Errorf("the record of backups has version %d, want %d", got, version)
	}
}
