package target

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/internal/testkit/s3test"
)

func TestMain(m *testing.M) {
	ramdisk.Use()
	retryPause = func(attempt int) time.Duration { return time.Millisecond << attempt }
	goleak.VerifyTestMain(m)
}

const bucketURL = "s3://" + s3test.Bucket

func open(t *testing.T, c Config) Target {
	t.Helper()
	target, err := Open(t.Context(), c, Options{Create: true})
	check(t, err)
	t.Cleanup(target.Close)
	if b, ok := target.(*bucket); ok {
		b.abortTimeout = time.Minute
	}
	return target
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantError fails the test unless err contains all texts, and can't be taken for a missing file.
func wantError(t *testing.T, err error, texts ...string) {
	t.Helper()
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("got %v, want an error with %q that is not fs.ErrNotExist", err, texts)
	}
	for _, text := range texts {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("the error %q does not contain %q", err, text)
		}
	}
	if strings.Contains(err.Error(), s3test.SecretKey) {
		t.Errorf("the error %q contains the secret key", err)
	}
}

func random(n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(n)}).Read(data)
	return data
}

func put(t *testing.T, target Target, name string, data []byte) error {
	return target.Put(t.Context(), name, bytes.NewReader(data), 0)
}

func read(t *testing.T, target Target, name string, offset int64) ([]byte, error) {
	r, err := target.Open(t.Context(), name, offset)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

func wantContent(t *testing.T, target Target, name string, offset int64, want []byte) {
	t.Helper()
	if got, err := read(t, target, name, offset); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%s from %d on: got %d bytes, %v; want the %d bytes that were written", name, offset, len(got), err, len(want))
	}
}

func wantNames(t *testing.T, target Target, folder string, want ...string) []File {
	t.Helper()
	files, err := target.List(t.Context(), folder)
	check(t, err)
	var got []string
	for _, f := range files {
		got = append(got, f.Name)
	}
	if !slices.Equal(got, want) {
		t.Fatalf("folder %q has %q, want %q", folder, got, want)
	}
	return files
}

// wantEntries reads all pages of a folder. In want, the names of folders end with a slash.
func wantEntries(t *testing.T, target Target, folder, after string, limit int, want ...string) {
	t.Helper()
	var got []string
	for next, more := after, true; more; {
		page, err := target.ReadDir(t.Context(), folder, next, limit)
		check(t, err)
		var names []string
		for _, f := range page.Files {
			names = append(names, f.Name)
		}
		for _, name := range page.Folders {
			names = append(names, name+"/")
		}
		if limit > 0 && len(names) > limit || page.More && len(names) != limit {
			t.Fatalf("limit %d: got %+v", limit, page)
		}
		slices.Sort(names)
		if got, more = append(got, names...), page.More; more {
			next = got[len(got)-1]
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("folder %q after %q, limit %d: got %.200s, want %.200s", folder, after, limit, fmt.Sprint(got), fmt.Sprint(want))
	}
}

func listError(t *testing.T, target Target) error {
	_, err := target.List(t.Context(), "")
	return err
}

// readFunc is a reader that lets a test act in the middle of a Put.
type readFunc func() error

func (f readFunc) Read([]byte) (int, error) { return 0, f() }

// TestContract runs the same tests on every kind of target. `make backup-test` includes rclone and SeaweedFS.
func TestContract(t *testing.T) {
	t.Run("directory", func(t *testing.T) {
		dir := t.TempDir()
		contract(t, func(t *testing.T, prefix string) Target { return open(t, Config{Location: filepath.Join(dir, prefix)}) })
	})
	t.Run("fake", func(t *testing.T) {
		f := s3test.StartFake(t)
		f.Configure(s3test.Settings{PageSize: 2, EmptyPages: true})
		s3Contract(t, f.Server)
	})
	t.Run("rclone", func(t *testing.T) { s3Contract(t, s3test.StartRclone(t)) })
	t.Run("SeaweedFS", func(t *testing.T) { s3Contract(t, s3test.StartWeed(t)) })
}

func contract(t *testing.T, at func(t *testing.T, prefix string) Target) {
	large := random(2*usualPartSize + 1)

	t.Run("files are read as they were written", func(t *testing.T) {
		target := at(t, "sizes")
		for _, size := range []int{0, 1, 70000, usualPartSize, len(large)} {
			name, data := fmt.Sprint(size, "/file"), large[:size]
			check(t, target.Put(t.Context(), name, iotest.DataErrReader(bytes.NewReader(data)), 1))
			for _, offset := range []int{0, max(size-1000, 0), size, size + 1} {
				wantContent(t, target, name, int64(offset), data[min(offset, size):])
			}
			if f := wantNames(t, target, fmt.Sprint(size), name)[0]; f.Size != int64(size) || f.Tag == "" {
				t.Errorf("a file of %d bytes is listed as %+v", size, f)
			}
		}
	})

	t.Run("a listing has the files below a folder in order", func(t *testing.T) {
		target := at(t, "list")
		wantNames(t, target, "")
		all := []string{"a-b", "a.b", "a/b/c/d", "a/x", "a/y", "a/z", "ab/x", "b"}
		var group errgroup.Group
		for _, name := range all {
			group.Go(func() error { return put(t, target, name, []byte(name)) })
		}
		check(t, group.Wait())
		check(t, put(t, at(t, "list2"), "other", nil))
		wantNames(t, target, "", all...)
		wantNames(t, target, "a", all[2:6]...)
		wantNames(t, target, "a/b/", "a/b/c/d")
		wantNames(t, target, "missing")
		wantNames(t, target, "b")
	})

	t.Run("a folder is read in pages", func(t *testing.T) {
		target := at(t, "list")
		for limit := range 4 {
			if limit%3 == 0 || !strings.Contains(t.Name(), "SeaweedFS") { // see Page
				wantEntries(t, target, "", "", limit, "a-b", "a.b", "a/", "ab/", "b")
			}
			wantEntries(t, target, "", "aa", limit, "ab/", "b")
			wantEntries(t, target, "", "ab", limit, "b")
			wantEntries(t, target, "a", "", limit, "a/b/", "a/x", "a/y", "a/z")
			wantEntries(t, target, "a", "a/xx", limit, "a/y", "a/z")
			wantEntries(t, target, "a", "b", limit)
			wantEntries(t, target, "missing", "", limit)
		}
	})

	t.Run("Exercise finds no fault and leaves no file", func(t *testing.T) {
		target := at(t, "exercise")
		if warnings, err := exerciseOf(t, target); warnings != nil || err != nil {
			t.Errorf("got %q, %v", warnings, err)
		}
		wantNames(t, target, "", "probe")
	})

	t.Run("names may have odd characters", func(t *testing.T) {
		target := at(t, "odd ü+%41&=#'/x")
		const folder, name = "a+b c%2F", "a+b c%2F/é&;$@=,~(1)"
		check(t, put(t, target, name, []byte("odd")))
		wantNames(t, target, folder, name)
		wantContent(t, target, name, 0, []byte("odd"))
		check(t, target.Delete(t.Context(), name))
		wantNames(t, target, "")
	})

	t.Run("names stay inside of the target", func(t *testing.T) {
		target := at(t, "names/inner")
		for _, name := range []string{"..", "../x", "a/../../x", "/x", "a//b", ".", `..\x`, "a\x00", "\xff"} {
			_, openErr := target.Open(t.Context(), name, 0)
			_, listErr := target.List(t.Context(), name)
			deleteErr, cleanErr := target.Delete(t.Context(), name), target.Clean(t.Context(), name, 0)
			for _, err := range []error{put(t, target, name, nil), openErr, listErr, deleteErr, cleanErr} {
				wantError(t, err, "not a valid name")
			}
		}
		wantNames(t, at(t, "names"), "")
	})

	t.Run("a file is replaced and deleted", func(t *testing.T) {
		target := at(t, "replace")
		check(t, put(t, target, "f", []byte("old")))
		before := wantNames(t, target, "", "f")[0]
		// The clock of a file system is coarse.
		for deadline := time.Now().Add(10 * time.Second); wantNames(t, target, "", "f")[0] == before; {
			check(t, put(t, target, "f", []byte("new")))
			if time.Now().After(deadline) {
				t.Fatal("the tag does not change")
			}
		}
		wantContent(t, target, "f", 0, []byte("new"))
		check(t, target.Delete(t.Context(), "f"))
		check(t, target.Delete(t.Context(), "f"))
		check(t, target.Delete(t.Context(), "no/such/file"))
		if _, err := read(t, target, "f", 0); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("reading a deleted file: %v", err)
		}
	})

	t.Run("a failed Put changes nothing", func(t *testing.T) {
		target := at(t, "failed")
		check(t, put(t, target, "old", []byte("old")))
		for _, size := range []int{10, usualPartSize + 10} {
			for name, failure := range map[string]error{"new": io.ErrUnexpectedEOF, "old": fmt.Errorf("cut: %w", io.EOF)} {
				r := io.MultiReader(bytes.NewReader(large[:size]), iotest.ErrReader(failure))
				if err := target.Put(t.Context(), name, r, 0); !errors.Is(err, failure) {
					t.Errorf("got %v, want %v", err, failure)
				}
			}
			ctx, cancel := context.WithCancel(t.Context())
			r := io.MultiReader(bytes.NewReader(large[:size]), readFunc(func() error { cancel(); return io.EOF }))
			if err := target.Put(ctx, "new", r, 0); !errors.Is(err, context.Canceled) {
				t.Errorf("got %v after the context ended", err)
			}
		}
		wantNames(t, target, "", "old")
		wantContent(t, target, "old", 0, []byte("old"))
	})

	t.Run("a running Put is not listed or cleaned", func(t *testing.T) {
		target := at(t, "running")
		var during []File
		pause := readFunc(func() (err error) {
			during, err = target.List(t.Context(), "")
			return cmp.Or(err, target.Clean(t.Context(), "", time.Hour), io.EOF)
		})
		check(t, target.Put(t.Context(), "a/f", io.MultiReader(bytes.NewReader(large[:usualPartSize+1]), pause), 0))
		if len(during) > 0 {
			t.Errorf("listed during the Put: %v", during)
		}
		check(t, target.Clean(t.Context(), "", 0))
		wantNames(t, target, "", "a/f")
	})

	t.Run("a read ends with its context", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		target := at(t, "sizes")
		r, err := target.Open(ctx, fmt.Sprint(len(large), "/file"), 0)
		check(t, err)
		defer r.Close()
		cancel()
		if _, err := io.Copy(io.Discard, r); !errors.Is(err, context.Canceled) {
			t.Errorf("read: %v", err)
		}
		if files, err := target.List(ctx, ""); !errors.Is(err, context.Canceled) {
			t.Errorf("list: %v, %v", files, err)
		}
	})
}

func s3Contract(t *testing.T, server *s3test.Server) {
	server.Setenv(t)
	at := func(t *testing.T, prefix string) Target { return open(t, Config{Location: bucketURL + "/" + prefix}) }
	contract(t, at)
	if uploads := server.Uploads(); len(uploads) > 0 {
		t.Fatalf("failed uploads were not aborted: %q", uploads)
	}

	t.Run("Clean removes the uploads below a folder", func(t *testing.T) {
		for _, key := range []string{"clean/a/1", "clean/a/1", "clean/a/b/2 é", "clean/ab/3", "cleaner/a/4"} {
			server.BeginUpload(key)
		}
		check(t, at(t, "clean").Clean(t.Context(), "a", time.Hour))
		if got := server.Uploads(); len(got) != 5 {
			t.Errorf("young uploads were removed: %q remain", got)
		}
		check(t, at(t, "clean").Clean(t.Context(), "a", time.Nanosecond))
		if got := slices.Sorted(slices.Values(server.Uploads())); !slices.Equal(got, []string{"clean/ab/3", "cleaner/a/4"}) {
			t.Errorf("%q remain", got)
		}
	})

	t.Run("a listing has more than 1000 files", func(t *testing.T) {
		if strings.Contains(t.Name(), "fake") {
			t.Skip("the fake has small pages in all tests")
		}
		var want []string
		for i := 1019; i >= 0; i-- { // the order of the names is not that of the times
			want = slices.Insert(want, 0, fmt.Sprintf("%d/%04d", i/1010, i))
			server.Write("many/"+want[0], nil)
		}
		wantNames(t, at(t, "many"), "", want...)
		wantEntries(t, at(t, "many"), "0", "", 1000, want[:1010]...)
		wantEntries(t, at(t, "many"), "0", "0/0004x", 400, want[5:1010]...)
		server.Write("many/0/0500x/f", nil)
		server.Write("many/0/z/f", nil)
		mixed := slices.Concat(want[:501], []string{"0/0500x/"}, want[501:1010], []string{"0/z/"})
		for _, limit := range []int{0, 502, 1000} {
			wantEntries(t, at(t, "many"), "0", "", limit, mixed...)
		}
	})

	t.Run("errors name the cause", func(t *testing.T) {
		missing := open(t, Config{Location: "s3://missing/p"})
		_, err := read(t, missing, "f", 0)
		wantError(t, err, "s3://missing/p", "bucket missing does not exist")
		wantError(t, listError(t, missing), "bucket missing does not exist")
		t.Setenv("AWS_SECRET_ACCESS_KEY", "wrong")
		wantError(t, put(t, at(t, "p"), "f", nil), "secret key from the environment is wrong")
		t.Setenv("AWS_ACCESS_KEY_ID", "wrong")
		wantError(t, listError(t, at(t, "p")), "does not know the access key")
	})

	t.Run("a target outlives a restart of the server", func(t *testing.T) {
		target := at(t, "restart")
		check(t, put(t, target, "before", []byte("1")))
		server.Stop()
		wantError(t, put(t, target, "during", []byte("2")), "unreachable", server.Endpoint)
		server.Start()
		check(t, put(t, target, "after", []byte("3")))
		wantNames(t, target, "", "after", "before")
		wantContent(t, target, "before", 0, []byte("1"))
	})
}
