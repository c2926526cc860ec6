package snapshot

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/iotest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/statemachine"
)

func TestMain(m *testing.M) {
	ramdisk.Use()
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const sampleKeys = 20

// sample returns an open store with a few keys, and its snapshot in each format.
func sample(t *testing.T, valueBytes int) (s *kv.Store, etcdFormat, nativeFormat []byte) {
	t.Helper()
	s = kv.New(kv.Options{TempDir: t.TempDir()})
	_, err := s.Open(t.TempDir())
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	for i := range uint64(sampleKeys) {
		cmd, err := kv.Encode(&pb.PutRequest{Key: fmt.Append(nil, "key", i), Value: make([]byte, valueBytes)})
		must(t, err)
		_, err = s.Apply(i+2, []statemachine.Entry{{Index: i + 2, Command: cmd}})
		must(t, err)
	}
	var saved, native bytes.Buffer
	var announced int64
	must(t, Save(t.Context(), &saved, s, SaveOptions{Prepared: func(size, _ int64) { announced = size }}))
	if announced != int64(saved.Len()) {
		t.Fatalf("Save announced %d bytes and wrote %d", announced, saved.Len())
	}
	must(t, Save(t.Context(), &native, s, SaveOptions{Format: Native}))
	return s, saved.Bytes(), native.Bytes()
}

// fileAt returns a file that has content from its current offset on.
func fileAt(t *testing.T, offset int, content []byte) *os.File {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(path, append(make([]byte, offset), content...), 0o600))
	f, err := os.Open(path)
	must(t, err)
	t.Cleanup(func() { f.Close() })
	_, err = f.Seek(int64(offset), io.SeekStart)
	must(t, err)
	return f
}

// extract extracts a snapshot, and returns its sum.
func extract(t *testing.T, r io.Reader, opt Options) (sum [sha256.Size]byte, err error) {
	f, err := Open(t.Context(), r, opt)
	if err != nil {
		return sum, err
	}
	defer f.Close()
	return [sha256.Size]byte(f.Sum), f.Extract(t.Context(), t.TempDir())
}

func wantEmpty(t *testing.T, dir string) {
	t.Helper()
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("temporary files are left: %v (%v)", left, err)
	}
}

func TestStreamsAndFilesGiveTheSameResult(t *testing.T) {
	s, etcdFormat, nativeFormat := sample(t, 100)
	hash, err := s.HashKV(t.Context(), 0)
	must(t, err)
	opt := Options{TempDir: t.TempDir()}
	for _, saved := range [][]byte{etcdFormat, nativeFormat} {
		for name, open := range map[string]func() io.Reader{
			"stream":         func() io.Reader { return iotest.DataErrReader(iotest.HalfReader(bytes.NewReader(saved))) },
			"file":           func() io.Reader { return fileAt(t, 0, saved) },
			"rest of a file": func() io.Reader { return fileAt(t, 10, saved) },
		} {
			must(t, Verify(t.Context(), open()))
			info, err := Describe(t.Context(), open(), opt)
			if err != nil || info.Hash != hash || info.Keys != sampleKeys || info.Bytes != int64(len(saved)) {
				t.Errorf("%s: Describe returned %+v, %v; want the hash %+v", name, info, err, hash)
			}
			if got, err := extract(t, open(), opt); err != nil || got != sha256.Sum256(saved) {
				t.Errorf("%s: Open returned the sum %x, %v", name, got, err)
			}
			wantEmpty(t, opt.TempDir)
		}
	}
}

// A container's root directory is often read-only. The files have deletions, compacted history and large values.
func TestDescribeNeedsNoWritableDirectory(t *testing.T) {
	s, _, _ := sample(t, 100)
	opt := Options{TempDir: filepath.Join(t.TempDir(), "missing")}
	random := rand.New(rand.NewPCG(1, 2))
	for index := uint64(100); index < 400; index++ {
		key := fmt.Append(nil, "key", random.IntN(sampleKeys))
		var request proto.Message = &pb.PutRequest{Key: key, Value: bytes.Repeat(key, 1<<random.IntN(14))}
		revision, _ := s.Revision()
		switch {
		case index%20 == 0:
			request = &pb.CompactionRequest{Revision: revision - random.Int64N(5)}
		case random.IntN(3) == 0:
			request = &pb.DeleteRangeRequest{Key: key}
		}
		cmd, err := kv.Encode(request)
		must(t, err)
		_, err = s.Apply(index, []statemachine.Entry{{Index: index, Command: cmd}})
		must(t, err)
		if index%20 != 0 {
			continue
		}
		hash, err := s.HashKV(t.Context(), 0)
		must(t, err)
		all, err := s.Range(t.Context(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true})
		must(t, err)
		for _, format := range []Format{Etcd, Native, NativeWithCompacted} {
			var saved bytes.Buffer
			must(t, Save(t.Context(), &saved, s, SaveOptions{Format: format}))
			info, err := Describe(t.Context(), fileAt(t, 0, saved.Bytes()), opt)
			if err != nil || info.Hash != hash || info.Keys != all.Count {
				t.Fatalf("format %q: Describe returned %+v, %v; want %d keys and the hash %+v", format, info, err, all.Count, hash)
			}
		}
	}
}

// zstd copies bbolt's magic number unchanged, and for some data to the offset that it has in a plain file.
func TestCompressedFileIsNotTakenForAPlainOne(t *testing.T) {
	_, saved, _ := sample(t, 100)
	skippableFrame := slices.Concat([]byte("\x50\x2a\x4d\x18\x0c\x00\x00\x00"), saved[8:20])
	file := bytes.NewBuffer(skippableFrame)
	must(t, packingOf("a.zst").write(file, contentOf(bytes.NewReader(saved)), int64(len(saved))))
	if info, err := Describe(t.Context(), fileAt(t, 0, file.Bytes()), Options{}); err != nil || info.Keys != sampleKeys {
		t.Errorf("Describe returned %+v, %v", info, err)
	}
}

func TestVerifyNamesTheCause(t *testing.T) {
	_, saved, old := sample(t, 100)
	db := saved[:len(saved)-ChecksumLen]
	for name, c := range map[string]struct {
		file []byte
		want error
	}{
		"wrong checksum":          {slices.Concat(db, make([]byte, ChecksumLen)), etcdsnap.ErrDamaged},
		"no checksum":             {db, ErrNoChecksum},
		"truncated":               {db[:10_001], etcdsnap.ErrDamaged},
		"empty":                   {nil, etcdsnap.ErrForeign},
		"text":                    {bytes.Repeat([]byte("text"), 1024), etcdsnap.ErrForeign},
		"old format, no checksum": {old[:len(old)-ChecksumLen], etcdsnap.ErrDamaged},
		"old format, extra byte":  {slices.Concat(old, []byte{0}), etcdsnap.ErrDamaged},
	} {
		if err := Verify(t.Context(), bytes.NewReader(c.file)); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
	skip := Options{SkipHashCheck: true}
	if info, err := Describe(t.Context(), bytes.NewReader(db), skip); err != nil || info.Keys != sampleKeys {
		t.Errorf("with SkipHashCheck, a database without a checksum gives %+v, %v", info, err)
	}
	if _, err := Describe(t.Context(), bytes.NewReader(old[:len(old)-1]), skip); !errors.Is(err, etcdsnap.ErrDamaged) {
		t.Errorf("with SkipHashCheck, a truncated file of the old format gives %v", err)
	}
}

func TestDamageIsFoundAnywhere(t *testing.T) {
	_, etcdFormat, nativeFormat := sample(t, 100)
	broken := errors.New("broken")
	for _, saved := range [][]byte{etcdFormat, nativeFormat} {
		for at := 0; at < len(saved); at += 1 + min(at, len(saved)-at)/4 {
			changed := bytes.Clone(saved)
			changed[at] ^= 0x10
			if Verify(t.Context(), bytes.NewReader(changed)) == nil || Verify(t.Context(), bytes.NewReader(saved[:at])) == nil {
				t.Fatalf("a change or a cut at byte %d of %d is accepted", at, len(saved))
			}
			err := Verify(t.Context(), io.MultiReader(bytes.NewReader(saved[:at]), iotest.ErrReader(broken)))
			if !errors.Is(err, broken) || errors.Is(err, etcdsnap.ErrDamaged) {
				t.Fatalf("the reader fails at byte %d: %v", at, err)
			}
		}
	}
}

// cancelOnWrite cancels a context when it is first written to.
type cancelOnWrite context.CancelFunc

func (c cancelOnWrite) Write(b []byte) (int, error) {
	c()
	return len(b), nil
}

func TestContextStopsEachStep(t *testing.T) {
	s, saved, _ := sample(t, 3*bufferSize/sampleKeys)
	temp := t.TempDir()
	for name, run := range map[string]func(context.Context, cancelOnWrite) error{
		"Save, preparing": func(ctx context.Context, cancel cancelOnWrite) error {
			return Save(ctx, io.Discard, s, SaveOptions{Progress: func(int) { cancel() }})
		},
		"Save, writing": func(ctx context.Context, cancel cancelOnWrite) error { return Save(ctx, cancel, s, SaveOptions{}) },
		"Verify": func(ctx context.Context, cancel cancelOnWrite) error {
			return Verify(ctx, io.TeeReader(bytes.NewReader(saved), cancel))
		},
		"Describe": func(ctx context.Context, cancel cancelOnWrite) error {
			_, err := Describe(ctx, bytes.NewReader(saved), Options{TempDir: temp, Verified: func(int64) { cancel() }})
			return err
		},
		"WithStore": func(ctx context.Context, cancel cancelOnWrite) error {
			opt := Options{TempDir: temp, Progress: func(int) { cancel() }}
			return WithStore(ctx, bytes.NewReader(saved), opt, func(*kv.Store, Note) error { return nil })
		},
		"Open": func(ctx context.Context, cancel cancelOnWrite) error {
			_, err := Open(ctx, io.TeeReader(bytes.NewReader(saved), cancel), Options{TempDir: temp})
			return err
		},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		if err := run(ctx, cancelOnWrite(cancel)); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v, want the context's error", name, err)
		}
		wantEmpty(t, temp)
	}
}

// The content is longer than the queue of the hashing goroutine, so its buffers are reused.
func TestOnlyCompleteContentGetsAChecksum(t *testing.T) {
	var plain, saved bytes.Buffer
	must(t, content(func(w io.Writer) error {
		for i := range 100 {
			io.MultiWriter(w, &plain).Write(bytes.Repeat([]byte{byte(i)}, bufferSize-i))
		}
		return nil
	}).withChecksum(&saved))
	if sum := sha256.Sum256(plain.Bytes()); !bytes.Equal(saved.Bytes(), append(plain.Bytes(), sum[:]...)) {
		t.Error("the result is not the content and its SHA-256")
	}
	saved.Reset()
	err := content(func(io.Writer) error { return io.ErrUnexpectedEOF }).withChecksum(&saved)
	if err != io.ErrUnexpectedEOF || saved.Len() > 0 {
		t.Errorf("content that fails: got %v and %d bytes", err, saved.Len())
	}
}
