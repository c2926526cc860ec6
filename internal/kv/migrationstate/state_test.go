package migrationstate

import (
	"bytes"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
)

// FuzzDecode checks that a step that can be decoded has a stable encoding.
func FuzzDecode(f *testing.F) {
	seed, _ := (&Step{Seq: 1, Revision: 2, Control: &Control{Phase: Following}, Changes: []etcdsnap.Change{
		{KeyValue: &mvccpb.KeyValue{Key: []byte("a"), Value: []byte("v"), CreateRevision: 2, ModRevision: 2, Version: 1}},
		{KeyValue: &mvccpb.KeyValue{Key: []byte("b"), ModRevision: 2}, Sub: 1},
	}}).Append(nil)
	f.Add(seed)
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := Decode(b)
		if err != nil {
			return
		}
		first, _ := s.Append(nil)
		if s, err = Decode(first); err != nil {
			t.Fatal(err)
		}
		if second, _ := s.Append(nil); !bytes.Equal(first, second) {
			t.Fatalf("encoded as %q, and then as %q", first, second)
		}
	})
}
