package archive

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/race"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// resealed returns a file with the right checksum at its end.
func resealed(b []byte) []byte {
	b = b[:len(b)-sha256.Size]
	sum := sha256.Sum256(b)
	return slices.Concat(b, sum[:])
}

func ignore[T any](T) error { return nil }

// readAll decodes all records of a file.
func readAll(src io.Reader, f File, keys *Keys) error {
	r, err := newReader(context.Background(), src, f)
	if err == nil {
		_, err = r.decode(keys, new(decompressor), func(d *decoder) error {
			if f.Full {
				return d.full(f, ignore, ignore)
			}
			return d.changes(f, ignore, ignore)
		})
	}
	return err
}

// eachKindOfFile runs a test with a full backup and a file of changes, plain and encrypted.
func eachKindOfFile(t *testing.T, test func(*testing.T, *cluster, File)) {
	for _, encrypted := range []bool{false, true} {
		c := newCluster(t, newFolder(t), 1)
		if encrypted {
			c.encrypt()
		}
		c.work(8)
		full := c.full()
		c.work(4)
		for _, f := range []File{full, c.ship()} {
			t.Run(fmt.Sprintf("encrypted=%t,full=%t", encrypted, f.Full), func(t *testing.T) { test(t, c, f) })
		}
	}
}

func TestEachChangedByteAndEachTruncationIsDamage(t *testing.T) {
	depth.Slow(t)
	eachKindOfFile(t, func(t *testing.T, c *cluster, f File) {
		whole := c.read(f)
		defer c.write(f.Name, whole)
		if err := readAll(iotest.OneByteReader(bytes.NewReader(whole)), f, c.keys); err != nil || f.Size != int64(len(whole)) {
			t.Fatalf("the intact file of %d bytes has the size %d and the error %v", len(whole), f.Size, err)
		}
		variants := [][]byte{slices.Concat(whole, []byte{0}), slices.Concat(whole, whole), make([]byte, len(whole))}
		for i := range whole {
			flipped := slices.Clone(whole)
			flipped[i] ^= 1 << (i % 8)
			variants = append(variants, flipped, whole[:i])
		}
		for i, b := range variants {
			c.write(f.Name, b)
			_, checkErr := Check(t.Context(), c, f)
			errs := []error{checkErr, readAll(bytes.NewReader(b), f, c.keys)}
			if i%depth.Pick(101, 1) == 0 {
				errs = append(errs, c.failure(Moment{}))
			}
			for _, err := range errs {
				if !errors.Is(err, ErrDamaged) || errors.Is(err, ErrNoKey) {
					t.Fatalf("variant %d: got %v, want ErrDamaged", i, err)
				}
			}
		}
	})
}

func TestAFailureToReadIsNotDamage(t *testing.T) {
	eachKindOfFile(t, func(t *testing.T, c *cluster, f File) {
		whole := c.read(f)
		// An HTTP client returns io.ErrUnexpectedEOF when the connection is closed early.
		for i := 0; i <= len(whole); i += depth.Pick(3, 1) {
			src := io.MultiReader(bytes.NewReader(whole[:i]), iotest.ErrReader(io.ErrUnexpectedEOF))
			if err := readAll(src, f, c.keys); !errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, ErrDamaged) {
				t.Fatalf("after %d bytes: got %v, want the error of the connection", i, err)
			}
		}
	})
}

func TestAFileUnderAnotherNameIsDamaged(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	a, b := c.full(), c.full()
	c.write(b.Name, c.read(a))
	_, err := Check(t.Context(), c, b)
	wantError(t, err, "damaged backup", "content of another file")
}

func TestEntriesMustLeadToThePositionInTheName(t *testing.T) {
	f := File{From: journal.Position{Seq: 1}, Revision: 2, Time: epoch}
	f.To = f.From.Next(100, 2)
	for stamp, intact := range map[int64]bool{100: true, 101: false} {
		var b bytes.Buffer
		must(0, writeFile(&b, headerOf(f), nil, func(e *encoder) (trailer, error) {
			return Summary{}, e.entry(&journal.Entry{Stamp: stamp, Revision: 2})
		}))
		if err := readAll(&b, f, nil); errors.Is(err, ErrDamaged) == intact {
			t.Errorf("stamp %d: got %v", stamp, err)
		}
	}
}

func TestANewerFormatIsNamed(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	f := c.full()
	b := c.read(f)
	b[len(magic)+1] = 3
	c.write(f.Name, resealed(b))
	err := c.failure(Moment{})
	if wantError(t, err, "version 3", "newer release"); errors.Is(err, ErrDamaged) {
		t.Errorf("a newer format is reported as damage: %v", err)
	}
}

func TestCheckReturnsTheSummaryWithoutAKey(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.encrypt()
	c.put("secret key", strings.Repeat("secret value", 10))
	hash := must(c.store.HashKV(t.Context(), 0))
	want := Summary{Revision: 2, Compacted: -1, Hash: hash.Sum, PlainBytes: 130, Encrypted: true}
	f := c.full()
	if got, err := Check(t.Context(), c, f); got != want || bytes.Contains(c.read(f), []byte("secret")) {
		t.Errorf("got %+v, %v and the content %q; want %+v and no plain text", got, err, c.read(f), want)
	}
}

// putTarget is a target with another Put.
type putTarget struct {
	target.Target
	put func(r io.Reader) error
}

func (p putTarget) Put(_ context.Context, _ string, r io.Reader, _ int64) error { return p.put(r) }

func TestAFailedWriteReturnsItsCauseAndLeavesNoFile(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.work(5)
	cause := errors.New("the cause")
	write := func(ctx context.Context, to target.Target, confirm func(Summary) error) (err error) {
		c.view(func(v journal.View) {
			_, _, err = WriteFull(ctx, to, v, FullOptions{WriteOptions: c.opt, Time: c.tick(), Confirm: confirm})
		})
		return err
	}
	if err := write(t.Context(), c, func(Summary) error { return cause }); !errors.Is(err, cause) {
		t.Errorf("not confirmed: got %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	if err := write(ctx, c, func(Summary) error { cancel(); return nil }); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: got %v", err)
	}
	if files := must(c.List(t.Context(), "")); len(files) > 0 {
		t.Errorf("failed writes have left %v", files)
	}
	for _, read := range []int64{0, 10, 1 << 20} {
		failing := putTarget{put: func(r io.Reader) error { io.CopyN(io.Discard, r, read); return cause }}
		if err := write(t.Context(), failing, nil); !errors.Is(err, cause) {
			t.Errorf("the target fails after %d bytes: got %v", read, err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		var returned atomic.Bool
		slow := putTarget{put: func(r io.Reader) error {
			defer returned.Store(true)
			io.CopyN(io.Discard, r, read)
			cancel()
			time.Sleep(10 * time.Millisecond)
			return cause
		}}
		if err := write(ctx, slow, nil); !errors.Is(err, context.Canceled) || !returned.Load() {
			t.Errorf("cancelled after %d bytes: got %v; Put has returned: %t", read, err, returned.Load())
		}
	}
	c.full() // reuses the buffers of the failed writes
	c.restores(Moment{}, c.last())
}

func TestMaxBytesEndsAFileJustBeforeTheNextEntry(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.put("a", strings.Repeat("x", 60))
	last, next := c.put("b", strings.Repeat("x", 60)), c.put("c", "")
	if f := c.upload(100); f.To != last.Position || f.Revision != last.Revision || !f.Time.Equal(next.Time.Add(-1)) {
		t.Errorf("got %+v; want the end %+v, just before %v", f, last.Point, next.Time)
	}
}

func TestASmallFileAllocatesLittle(t *testing.T) {
	if race.Enabled {
		t.Skip("the race detector allocates")
	}
	c := newCluster(t, newFolder(t), 1)
	c.work(10)
	c.upload(0)
	c.Target = putTarget{put: func(r io.Reader) error { _, err := io.Copy(io.Discard, r); return err }}
	const files = 20
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range files {
		c.upload(0)
	}
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / files; each > 128<<10 {
		t.Errorf("each file allocates %d bytes", each)
	}
}

var addGolden = flag.String("add-golden", "", "write a series in today's format to this new folder of testdata")

// The files in testdata are never rewritten: every release must read them.
func TestReleasedFormatsAreRead(t *testing.T) {
	if *addGolden != "" {
		writeGolden(t, "testdata/"+*addGolden)
	}
	for _, version := range must(os.ReadDir("testdata")) {
		if !strings.HasPrefix(version.Name(), "format") {
			continue
		}
		from := openFolder(t, "testdata/"+version.Name())
		c := &cluster{t: t, folder: from, keys: must(ReadKeys(from.path("test-key.txt")))}
		found := must(FindSeries(t.Context(), from))
		if len(found) != 2 {
			t.Fatalf("%s has %d series, want 2", from, len(found))
		}
		for line := range strings.Lines(string(must(os.ReadFile(from.path("states.txt"))))) {
			at, want, _ := strings.Cut(strings.TrimSpace(line), " = ")
			for _, s := range found {
				if _, got, err := c.extract(s, Moment{Time: must(units.ParseTime(at, epoch))}); got != want {
					t.Errorf("%s of %s at %s: got %s, %v; want %s", s.Name, from, at, got, err, want)
				}
			}
		}
	}
}

func writeGolden(t *testing.T, dir string) {
	must(0, os.Mkdir(dir, 0o755))
	to := openFolder(t, dir)
	key, recipient, _ := NewKey()
	to.write("test-key.txt", append([]byte("# This key protects only test data.\n"), key...))
	for _, opt := range []WriteOptions{{Series: "plain"}, {Series: "encrypted", Recipients: []string{recipient}}} {
		c := newCluster(t, to, 3)
		c.opt = opt
		Mark(t.Context(), to, opt.Series)
		c.work(60)
		c.ship()
		c.work(5)
		var states []byte
		record := func(f File) { states = fmt.Appendf(states, "%s = %s\n", units.FormatTime(f.Time), c.last().digest) }
		record(c.full())
		c.work(80)
		record(c.ship())
		c.apply(kv.EncodeLeaseCheckpoint(1, 1, &pb.LeaseCheckpointRequest{Checkpoints: []*pb.LeaseCheckpoint{
			{ID: 1, Remaining_TTL: 5}, {ID: 2, Remaining_TTL: 6},
		}}))
		c.apply(kv.Encode(&pb.AuthUserAddRequest{Name: "root", Options: &authpb.UserAddOptions{NoPassword: true}}))
		c.apply(kv.Encode(&pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}))
		c.apply(kv.Encode(&pb.AuthRoleAddRequest{Name: "reader"}))
		c.apply(kv.Encode(&pb.AuthEnableRequest{}))
		c.ship()
		record(c.ship())
		record(c.full())
		to.write("states.txt", states)
	}
}

// FuzzRecords decodes arbitrary bodies. Whatever is accepted must be encoded to records with the same content.
func FuzzRecords(f *testing.F) {
	// recode returns the records of a body in their usual encoding, or nil.
	recode := func(body []byte) []byte {
		var out bytes.Buffer
		d, e := &decoder{r: bufio.NewReader(bytes.NewReader(body))}, &encoder{w: bufio.NewWriter(&out)}
		for tag := d.int(); tag != tagEnd && d.err == nil; tag = d.int() {
			switch tag {
			case tagState:
				e.state(d.state())
			case tagChange:
				e.change(d.change())
			default:
				e.entry(d.entry(journal.Position{}))
			}
		}
		e.ints(tagEnd)
		if d.end(); d.err != nil || e.w.Flush() != nil {
			return nil
		}
		return out.Bytes()
	}
	eachGoldenFile(f, func(file File, content []byte) {
		r := must(newReader(f.Context(), bytes.NewReader(content), file))
		must(r.decode(nil, new(decompressor), func(d *decoder) error { f.Add(must(io.ReadAll(d.r))); return nil }))
	})
	f.Fuzz(func(t *testing.T, body []byte) {
		if once := recode(body); once != nil && !bytes.Equal(recode(once), once) {
			t.Errorf("%q changes when it is decoded and encoded", once)
		}
	})
}

// FuzzFile changes files behind a correct checksum. They are read, or refused as damaged.
func FuzzFile(f *testing.F) {
	eachGoldenFile(f, func(file File, content []byte) { f.Add(file.Name, content) })
	f.Fuzz(func(t *testing.T, name string, content []byte) {
		file, _, ok := ParseName(name)
		if !ok || len(content) < sha256.Size {
			return
		}
		err := readAll(bytes.NewReader(resealed(content)), file, nil)
		if err != nil && !errors.Is(err, ErrDamaged) && !strings.Contains(err.Error(), "newer release") {
			t.Error(err)
		}
	})
}

func eachGoldenFile(f *testing.F, visit func(File, []byte)) {
	from := openFolder(f, "testdata/format1")
	for file := range must(ReadSeries(f.Context(), from, "plain")).All {
		visit(*file, from.read(*file))
	}
}
