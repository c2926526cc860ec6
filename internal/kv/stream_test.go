package kv

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// streamReply executes a range with RangeStream and combines the parts.
func (s *Store) streamReply(r *pb.RangeRequest, chunk int) (out Reply) {
	whole := &pb.RangeResponse{}
	out.Err = s.RangeStream(context.Background(), r, chunk, func(part *pb.RangeResponse) error {
		if whole.Header != nil {
			return errors.New("a part after the last")
		}
		kvs := append(whole.Kvs, part.Kvs...)
		whole = part
		whole.Kvs = kvs
		return nil
	})
	if out.Err == nil {
		out.Response = whole
	}
	return out
}

// TestRangeStream checks the size of the parts, and that all are from one revision
// although keys are written, compacted and purged between them.
func TestRangeStream(t *testing.T) {
	d := newDriver(t)
	const keys, size, chunk = 200, 1000, 10_000
	for i := range keys {
		d.put(fmt.Sprintf("%03d", i), strings.Repeat("x", size))
	}
	want := d.get(all())
	var got []*pb.RangeResponse
	must(t, d.RangeStream(t.Context(), all(), chunk, func(part *pb.RangeResponse) error {
		if n := proto.Size(part); n > chunk+2*size || n < chunk/2 && part.Header == nil {
			t.Errorf("a part of %d bytes, want about %d", n, chunk)
		}
		if got = append(got, part); len(got)%2 == 0 {
			d.do(&pb.DeleteRangeRequest{Key: fmt.Appendf(nil, "%03d", 8*len(got)), RangeEnd: []byte{0}})
			d.put("new", "")
			d.put("100", "other")
			if len(got) >= 6 {
				d.do(&pb.CompactionRequest{Revision: keys + 1})
				return d.Purged(t.Context())
			}
		}
		return nil
	}))
	n := 0
	for i, part := range got {
		if last := i+1 == len(got); last != (part.Header != nil) || !last && (part.Count != 0 || part.More) {
			t.Errorf("part %d of %d: header %v, count %d, more %v", i, len(got), part.Header, part.Count, part.More)
		}
		for _, kv := range part.Kvs {
			if !proto.Equal(kv, want.Kvs[n]) {
				t.Fatalf("key %d is %v", n, kv)
			}
			n++
		}
	}
	if last := got[len(got)-1]; n != keys || last.Header.Revision != keys+1 || last.Count != keys || last.More {
		t.Errorf("%d keys, revision %d, count %d, more %v", n, last.Header.Revision, last.Count, last.More)
	}
}

// TestRangeStreamCompacted checks that RangeStream returns an error if its revision
// is compacted. It must not send a last part, which would mean that the range is
// complete.
func TestRangeStreamCompacted(t *testing.T) {
	for _, old := range []int64{0, 20} {
		d := newDriver(t)
		for i := range 30 {
			d.put(fmt.Sprintf("%02d", i), "")
		}
		r := all()
		r.Revision = old
		parts := 0
		err := d.RangeStream(t.Context(), r, 1, func(part *pb.RangeResponse) error {
			if parts++; part.Header != nil {
				t.Errorf("revision %d: part %d is marked as the last one, with a count of %d", old, parts, part.Count)
			}
			if parts < 3 {
				return nil
			}
			d.do(&pb.DeleteRangeRequest{Key: []byte("1"), RangeEnd: []byte{0}})
			cur, _ := d.Revision()
			d.do(&pb.CompactionRequest{Revision: cur})
			return d.Purged(t.Context())
		})
		if !errors.Is(err, ErrCompacted) || parts != 3 {
			t.Errorf("revision %d: %v after %d parts, want %v after 3", old, err, parts, ErrCompacted)
		}
	}
}

// TestRangeStreamEnds checks that RangeStream stops when the receiver returns an
// error, when the context is canceled, and when the store is closed.
func TestRangeStreamEnds(t *testing.T) {
	d := newDriver(t)
	for i := range 30 {
		d.put(fmt.Sprint(i), "")
	}
	enough := errors.New("enough")
	parts := 0
	stop := func(*pb.RangeResponse) error { parts++; return enough }
	if err := d.RangeStream(t.Context(), all(), 1, stop); !errors.Is(err, enough) || parts != 1 {
		t.Errorf("after an error of the receiver: %v, %d parts", err, parts)
	}
	ctx, cancel := context.WithCancel(t.Context())
	parts = 0
	stop = func(*pb.RangeResponse) error { parts++; cancel(); return nil }
	if err := d.RangeStream(ctx, all(), 1, stop); !errors.Is(err, context.Canceled) || parts != 1 {
		t.Errorf("canceled: %v after %d parts", err, parts)
	}
	for rev, want := range map[int64]error{2: ErrCompacted, 99: ErrFutureRev} {
		d.do(&pb.CompactionRequest{Revision: 5})
		r := all()
		r.Revision = rev
		if err := d.RangeStream(t.Context(), r, 1, func(*pb.RangeResponse) error { return nil }); !errors.Is(err, want) {
			t.Errorf("at revision %d: %v, want %v", rev, err, want)
		}
	}
	must(t, d.Close())
	if err := d.RangeStream(t.Context(), all(), 1, func(*pb.RangeResponse) error { return nil }); !errors.Is(err, ErrClosed) {
		t.Errorf("closed store: %v", err)
	}
}

// filesBytes returns the size of all tables and blob files in the store's directory, including those of a replaced
// database and those that only an open iterator keeps.
func (d *driver) filesBytes() (n int64) {
	fs, dir := d.opt.FS, d.engine().Dir
	for _, name := range append(filesIn(d, fs, dir, "*.sst"), d.blobFiles()...) {
		info, err := fs.Stat(name)
		must(d, err)
		n += info.Size()
	}
	return n
}

// A client may stop reading for any time, as `muster get --prefix / | less` does.
func TestPausedReadersKeepNoFiles(t *testing.T) {
	const keys, size = 50, 20_000
	for name, chunk := range map[string]int{"in the first part": size, "in the last part": 2 * keys * size} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := openDriver(t, Options{FS: vfs.NewMem()})
				d.putNumbered(0, keys, size)
				must(t, d.Prepare())
				if n := d.filesBytes(); n < keys*size {
					t.Fatalf("the files have only %d bytes", n)
				}
				watches := d.NewWatches()
				defer watches.Close()
				_, err := watches.Add(1, WatchSpec{Key: []byte{0}, End: []byte{0}, From: 1, PrevKV: true})
				must(t, err)
				_, err = watches.Next(t.Context())
				must(t, err)
				err = d.RangeStream(t.Context(), all(), chunk, func(*pb.RangeResponse) error {
					d.discardNumbered(0, keys)
					time.Sleep(10 * time.Second)
					if n := d.filesBytes(); n > 2*size {
						t.Errorf("%d bytes remain on disk", n)
					}
					return nil
				})
				if isComplete := chunk > size; isComplete && err != nil || !isComplete && !errors.Is(err, ErrCompacted) {
					t.Errorf("the stream has ended with %v", err)
				}
			})
		})
	}
}

// A member may receive a snapshot while a stream is paused. The stream must not keep the replaced database on disk, and
// must go on at its revision if the snapshot has it.
func TestRangeStreamAcrossARestore(t *testing.T) {
	for _, want := range []error{nil, ErrFutureRev} {
		synctest.Test(t, func(t *testing.T) {
			d := openDriver(t, Options{FS: vfs.NewMem()})
			d.putNumbered(0, 10, 100)
			d.saveImage()
			index := d.index
			if want != nil {
				d.put("newer than the snapshot", "")
			}
			var keys int
			err := d.RangeStream(t.Context(), all(), 1, func(part *pb.RangeResponse) error {
				if keys += len(part.Kvs); keys == 3 {
					must(t, d.Restore("image", index))
					synctest.Wait()
					if names, _ := d.opt.FS.List(d.engine().Dir); len(names) != 2 {
						t.Errorf("the store's directory has %q, want CURRENT and one database", names)
					}
				}
				return nil
			})
			if !errors.Is(err, want) || err == nil && keys != 10 {
				t.Errorf("%d keys and the error %v, want %v", keys, err, want)
			}
		})
	}
}
