package target

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/s3test"
)

// openInBubble opens a bucket whose connections go to handler. They fail if refuse returns an error.
func openInBubble(t testing.TB, opt Options, refuse func() error, handler http.HandlerFunc) Target {
	l, server := bubble.Listen(t), &http.Server{Handler: handler}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	opened, err := Open(t.Context(), Config{Location: bucketURL}, opt)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(opened.Close)
	b, ok := opened.(*bucket)
	if !ok {
		b = opened.(*waiting).Target.(*bucket)
	}
	b.transport.DisableKeepAlives = true
	b.transport.DialContext = func(context.Context, string, string) (net.Conn, error) {
		if err := refuse(); err != nil {
			return nil, &net.OpError{Op: "dial", Err: err}
		}
		return bubble.Dial(t, l.Addr().String())
	}
	return opened
}

func hang(_ http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	<-r.Context().Done()
}

func TestReadsWaitOutAnOutage(t *testing.T) {
	depth.Slow(t)
	s3test.StartFake(t).Setenv(t)
	data := random(1000)
	for name, fail := range map[string]http.HandlerFunc{
		"refused":  nil,
		"reset":    func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"502":      func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) },
		"SlowDown": func(w http.ResponseWriter, r *http.Request) { s3test.Refuse(w, r, 503, "SlowDown") },
		"hung":     hang,
	} {
		bubble.Loopback(t, func(t testing.TB) {
			var end atomic.Int64
			begin := func(d time.Duration) { end.Store(time.Now().Add(d).UnixNano()) }
			down := func() bool { return time.Now().UnixNano() < end.Load() }
			var messages string
			b := openInBubble(t, Options{Wait: func(m string) { messages += m + "\n" }}, func() error {
				if fail == nil && down() {
					return syscall.ECONNREFUSED
				}
				return nil
			}, func(w http.ResponseWriter, r *http.Request) {
				switch {
				case down():
					fail(w, r)
				case r.URL.RawQuery != "":
					io.WriteString(w, "<ListBucketResult/>")
				case strings.HasSuffix(r.URL.Path, "muster-probe"):
					s3test.Refuse(w, r, http.StatusNotFound, "NoSuchKey")
				default: // a download that began at zero again would never end
					http.ServeContent(&cutWriter{w, 400, func() { begin(100 * time.Second) }}, r, "", time.Now(), bytes.NewReader(data))
				}
			})
			begin(5 * time.Second)
			_, listErr := b.ReadDir(t.Context(), "", "", 0)
			begin(100 * time.Second)
			_, pageErr := b.ReadDir(t.Context(), "", "", 0)
			begin(100 * time.Second)
			r, err := b.Open(t.Context(), "f", 0)
			if err := errors.Join(listErr, pageErr, err); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			defer r.Close()
			if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, data) || !strings.Contains(messages, "waiting up to") {
				t.Errorf("%s: got %d bytes, %v, and the messages %q", name, len(got), err, messages)
			}
			begin(time.Hour)
			for _, limit := range []time.Duration{151 * time.Second, 31 * time.Second} {
				start := time.Now()
				if _, err := b.Open(t.Context(), "f", 0); !errors.Is(err, ErrUnavailable) || time.Since(start) > limit {
					t.Errorf("%s for an hour: %v after %v", name, err, time.Since(start))
				}
			}
		})
	}
}

func TestWrongAddressFailsSoon(t *testing.T) {
	s3test.StartFake(t).Setenv(t)
	for failure, limit := range map[error]time.Duration{
		syscall.ECONNREFUSED: 11 * time.Second, &net.DNSError{IsNotFound: true}: time.Second, nil: time.Second,
	} {
		bubble.Loopback(t, func(t testing.TB) {
			b, start := openInBubble(t, Options{Wait: func(string) {}}, func() error { return failure }, http.NotFound), time.Now()
			if _, err := b.ReadDir(t.Context(), "", "", 0); err == nil || time.Since(start) > limit {
				t.Errorf("got %v after %v", err, time.Since(start))
			}
		})
	}
}

func TestUploadEndsIfTheServerHangsAtAnyStage(t *testing.T) {
	s3test.StartFake(t).Setenv(t)
	for answered := range int32(4) {
		bubble.Loopback(t, func(t testing.TB) {
			var requests atomic.Int32
			var reported error
			opt := Options{OnStall: func(err error) { reported = err }}
			b := openInBubble(t, opt, func() error { return nil }, func(w http.ResponseWriter, r *http.Request) {
				if io.Copy(io.Discard, r.Body); requests.Add(1) > answered {
					hang(w, r)
				}
				io.WriteString(w, "<InitiateMultipartUpload><UploadId>1</UploadId></InitiateMultipartUpload>") // as rclone does
			})
			start := time.Now()
			err := b.Put(t.Context(), "f", io.LimitReader(zeros{}, usualPartSize+1), 0)
			if !errors.Is(err, ErrUnavailable) || reported == nil || time.Since(start) > 33*time.Second {
				t.Errorf("after %d requests: got %v after %v, and the report %v", answered, err, time.Since(start), reported)
			}
		})
	}
}

func TestReadWaitsForADirectoryThatIsGone(t *testing.T) {
	for _, mountPoint := range []bool{false, true} {
		bubble.Run(t, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "target")
			d, err := Open(t.Context(), Config{Location: dir}, Options{Create: true, Wait: func(string) {}})
			check(t, err)
			check(t, errors.Join(put(t, d, "f", []byte("x")), os.Rename(dir, dir+".away")))
			if mountPoint {
				check(t, os.Mkdir(dir, 0o700))
			}
			time.AfterFunc(time.Minute+time.Millisecond, func() { os.Remove(dir); os.Rename(dir+".away", dir) })
			wantContent(t, d, "f", 0, []byte("x"))
		})
	}
}

func TestRefusalOfAFileIsNotRepeated(t *testing.T) {
	f, b := openFake(t)
	for document, want := range map[string]error{
		"<Code>AccessDenied</Code>":                                              fs.ErrPermission,
		"<Code>InvalidObjectState</Code>":                                        ErrArchived,
		"<Code>InvalidRequest</Code><Message>Object is WORM protected</Message>": fs.ErrPermission,
	} {
		respond(f, http.StatusForbidden, "<Error>"+document+"</Error>")
		errs := allCalls(t, &waiting{Target: b})
		for _, err := range errs {
			if !errors.Is(err, want) || errors.Is(err, ErrUnavailable) {
				t.Errorf("%s: got %v", document, err)
			}
		}
		checksFile := func(request string) bool { return strings.HasSuffix(request, "prefix=p%2Ff") } // see explainRefusal
		if got := slices.DeleteFunc(f.Requests(), checksFile); len(got) != len(errs) {
			t.Errorf("%s: got the requests %q", document, got)
		}
	}
}

// oneBadFile is a target that has only one file, and fails to return it.
type oneBadFile struct{ Target }

func (oneBadFile) Open(_ context.Context, name string, _ int64) (io.ReadCloser, error) {
	if name == "bad" {
		return nil, ErrUnavailable
	}
	return nil, fs.ErrNotExist
}

func TestOneFailingFileIsNoOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		_, err := Waiting(oneBadFile{}, func(string) {}).Open(t.Context(), "bad", 0)
		if took := time.Since(began); err == nil || errors.Is(err, ErrUnavailable) || took != maxFileOutage {
			t.Errorf("got %v after %v", err, took)
		}
	})
}
