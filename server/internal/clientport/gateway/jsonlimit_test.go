package gateway

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// endless is a JSON string that never ends; it counts what is read of it.
type endless struct{ read int64 }

func (e *endless) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = 'A'
	}
	if e.read == 0 {
		copy(b, `{"key":"`)
	}
	e.read += int64(len(b))
	return len(b), nil
}

const testElements = 1000

func testLimits(jsonBytes int) Limits {
	return Limits{MessageBytes: jsonBytes / jsonPerByte, Elements: testElements, ElementsError: func(_ any, err error) error { return err }}
}

// testBody returns the body of a request over HTTP/2, which doesn't wait for memory.
func testBody(t *testing.T, in io.Reader, intake *budget.Intake, stream bool) *largeBody {
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", in)
	return &largeBody{ReadCloser: r.Body, request: r, slots: budget.NewSlots(1), intake: intake, stream: stream, cancel: func(error) {}}
}

// The limits are for each message of a stream, not for the stream. The decoder is replaced after each of these large
// messages, and must not lose what it has read of the next one.
func TestMessageLimit(t *testing.T) {
	const limit = 128 << 10
	in, key := &endless{}, strings.Repeat("AAAA", limit/8)
	message := `{"create_request":{"key":"` + key + `","filters":[` + strings.Repeat("0,", testElements-1) + `1]}}`
	body := io.MultiReader(strings.NewReader(strings.Repeat(message+"{}", 20)), io.LimitReader(in, 1<<20))
	d := limited{marshaler(), testLimits(limit)}.NewDecoder(testBody(t, body, budget.NewIntake(limit, 8*limit), true))
	for i := range 20 {
		var large, empty pb.WatchRequest
		err := errors.Join(d.Decode(&large), d.Decode(&empty))
		if r := large.GetCreateRequest(); err != nil || len(r.GetKey()) != len(key)/4*3 || len(r.GetFilters()) != testElements {
			t.Fatalf("message %d: %v", i, err)
		}
	}
	if err := d.Decode(&pb.WatchRequest{}); !errors.As(err, new(tooLongError)) || in.read > 2*limit {
		t.Errorf("after %d bytes: %v", in.read, err)
	}
}

func TestBodyThatCannotWaitIsRefusedWithoutMemory(t *testing.T) {
	intake := budget.NewIntake(1<<20, 2<<20)
	decode := func() (*largeBody, error) {
		body := testBody(t, strings.NewReader(`{"value":"`+strings.Repeat("A", 300_000)+`"}`), intake, false)
		return body, limited{marshaler(), testLimits(1 << 20)}.NewDecoder(body).Decode(&pb.PutRequest{})
	}
	first, err := decode()
	second, refusal := decode()
	if err != nil || !errors.Is(refusal, errNoMemory) {
		t.Fatalf("the first body: %v; the second: %v", err, refusal)
	}
	first.end()
	second.end()
	if _, err := decode(); err != nil {
		t.Errorf("after both have ended: %v", err)
	}
}

func TestErrorQuotesLittleOfAnInvalidValue(t *testing.T) {
	body := testBody(t, strings.NewReader(`{"key":"`+strings.Repeat("<", 100_000)+`"}`), ample(), false)
	defer body.end()
	err := limited{marshaler(), testLimits(1 << 20)}.NewDecoder(body).Decode(&pb.PutRequest{})
	if err == nil || len(err.Error()) > 2<<10 || !strings.Contains(err.Error(), "key") {
		t.Errorf("got %.200v", err)
	}
}
