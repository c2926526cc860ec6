package kv

import (
	"bytes"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// FuzzDecodePut checks that decodePlainPut returns the same result as protobuf's
// decoder.
func FuzzDecodePut(f *testing.F) {
	for _, r := range []*pb.PutRequest{
		{},
		{Key: []byte("a"), Value: []byte("v")},
		{Key: []byte("a"), Lease: -1, PrevKv: true, IgnoreValue: true, IgnoreLease: true},
	} {
		b, err := proto.Marshal(r)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
		f.Add(append(b, "\x0a\x01b\x20\x00"...)) // repeated fields: the last one counts
	}
	f.Add([]byte("\x8a\x00\x01a"))                                // a tag of two bytes
	f.Add([]byte("\x0a\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01")) // a length greater than the rest
	f.Add([]byte("\x20\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02")) // a varint of more than 64 bits
	f.Add([]byte("\x08\x01\x12\x00"))                             // key as a varint
	f.Fuzz(func(t *testing.T, b []byte) {
		p, ok := decodePlainPut(b)
		if !ok {
			return
		}
		var r pb.PutRequest
		if err := proto.Unmarshal(b, &r); err != nil {
			t.Fatalf("%x: accepted, but protobuf returns %v", b, err)
		}
		want := putOf(&r)
		if !bytes.Equal(p.key, want.key) || !bytes.Equal(p.value, want.value) || p.lease != want.lease ||
			p.prevKV != want.prevKV || p.ignoreValue != want.ignoreValue || p.ignoreLease != want.ignoreLease {
			t.Fatalf("%x: %+v, protobuf returns %+v", b, p, want)
		}
	})
}

// FuzzDecodeTxn checks that decodeTxn accepts the same input as protobuf's decoder, with the same result.
func FuzzDecodeTxn(f *testing.F) {
	random := requests{Rand: newRand(1), rev: 10}
	for range 60 {
		f.Add(encode(f, random.write())[1:])
	}
	update := encode(f, &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: []byte("k"), Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: 300}}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("k"), Lease: 1}}}},
		Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("k")}}}},
	})[1:]
	for bit := range 8 * len(update) {
		changed := bytes.Clone(update)
		changed[bit/8] ^= 1 << (bit % 8)
		f.Add(changed)
	}
	f.Add([]byte("\x12\x00\x12\x02\x12\x00"))          // an empty operation and an empty put
	f.Add([]byte("\x12\x07\x12\x03\x0a\x01a\x0a\x00")) // a put that a range replaces
	f.Add([]byte("\x12\x01\x12"))                      // a put without a length
	f.Fuzz(func(t *testing.T, b []byte) {
		var want pb.TxnRequest
		err := proto.Unmarshal(b, &want)
		if got, ok := decodeTxn(b); ok != (err == nil) || ok && !proto.Equal(got, &want) {
			t.Fatalf("%x: %v, %v; protobuf returns %v, %v", b, got, ok, &want, err)
		}
	})
}

// TestEncodedPutUsesPlainDecoder checks that decodePlainPut accepts the output of
// EncodePut.
func TestEncodedPutUsesPlainDecoder(t *testing.T) {
	r := &pb.PutRequest{Key: []byte("k"), Value: []byte("v"), Lease: 1, PrevKv: true, IgnoreValue: true, IgnoreLease: true}
	cmd, err := EncodePut(r)
	must(t, err)
	p, ok := decodePlainPut(cmd[1:])
	if !ok || string(p.key) != "k" || string(p.value) != "v" || p.lease != 1 || !p.prevKV || !p.ignoreValue || !p.ignoreLease {
		t.Errorf("%+v, %v", p, ok)
	}
}

// FuzzApply checks that no damaged command of a known kind panics or stops the
// member, and that the store can be opened afterwards.
func FuzzApply(f *testing.F) {
	t := requests{Rand: newRand(1), rev: 10}
	for range 30 {
		f.Add(encode(f, t.write()))
	}
	add := func(cmd []byte, err error) {
		must(f, err)
		f.Add(cmd)
		f.Add(EncodeAs(Caller{Name: "root", Revision: 5}, cmd))
	}
	add(EncodeLeaseExpiry(1, 7))
	add(EncodePut(&pb.PutRequest{Key: []byte("k"), Lease: 7}))
	for _, r := range []proto.Message{
		&pb.AuthUserAddRequest{Name: "root", HashedPassword: "eA=="}, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"},
		&pb.AuthRoleAddRequest{Name: "r"}, grant("r", "a", "b", authpb.READWRITE), &pb.AuthEnableRequest{},
		&pb.InternalAuthenticateRequest{Name: "root", SimpleToken: "t"}, &pb.AuthDisableRequest{},
	} {
		add(EncodeAuth(r))
	}
	d := newDriver(f)
	f.Fuzz(func(t *testing.T, cmd []byte) {
		if !isKnown(cmd) {
			return
		}
		d.TB = t
		if _, err := d.applyRaw(cmd); err != nil {
			t.Fatal(err)
		}
		d.checkCachedState(t, nil)
	})
}
