package kv

import (
	"fmt"
	"testing"

	"github.com/musterhq/muster/internal/kv/bulk"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/testkit/crashfs"
)

func TestStoreIsScannedTwice(t *testing.T) {
	const count = 20_000
	value := make([]byte, 1000)
	for name, c := range map[string]struct {
		free   int64
		memory int
	}{
		"room for the keys": {300 * count, 1000},
		"no room":           {1, 12 * count},
	} {
		disk, scans := crashfs.New(), 0
		disk.SetCapacity(crashfs.Capacity{Bytes: c.free})
		v := &bulk.Versions{Scratch: bulk.Scratch{FS: disk, Dir: "/", FileBytes: 100_000}, MemoryBytes: c.memory}
		err := v.Sort(nil, func(visit func(mvcc.Change) error) (err error) {
			scans++
			for i := int64(0); i < count && err == nil; i++ {
				key, at := fmt.Appendf(nil, "/registry/pods/default/pod-%08d", i), mvcc.Revision{Main: 2 + i*7919%count}
				err = visit(mvcc.Change{Key: key, Value: value, Revision: at, Meta: mvcc.Meta{Create: 2, Version: 1}})
			}
			return err
		})
		var listed int64
		for i := 0; i < 2 && err == nil; i++ {
			err = v.Records(t.Context(), mvcc.KeysOnly)(func(r etcdsnap.Record) error {
				if r.Revision != 2+listed%count {
					return fmt.Errorf("record %d has revision %d", listed, r.Revision)
				}
				listed++
				return nil
			})
		}
		if err != nil || scans != 2 || listed != 2*count {
			t.Errorf("%s: %d records after %d scans: %v", name, listed, scans, err)
		}
	}
}
