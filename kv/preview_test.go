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

	"github.com/musterhq/muster/statemachine"
)

func TestAuthOutlookEqualsTheAppliedState(t *testing.T) {
	tokens, random := tokenMap{}, rand.New(rand.NewPCG(1, 2))
	s, names := openDriver(t, Options{FS: vfs.NewMem(), Tokens: tokens}).Store, []string{"root", "root", "ann"}
	logins := 0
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
			command, err := EncodeAuth(requests[random.IntN(len(requests))])
			if err != nil {
				t.Fatal(err)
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
	revoke, err := EncodeLeaseRevoke(&pb.LeaseRevokeRequest{ID: 1})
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
