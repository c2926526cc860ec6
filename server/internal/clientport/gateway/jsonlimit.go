package gateway

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/elements"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// jsonPerByte is the worst-case ratio of a message's JSON size to its protobuf size. JSON adds field names, encodes
// bytes in base64, and may escape every character (\u0041).
const jsonPerByte = 8

// limited is a marshaler that enforces the limits on each message as it is read from a request. The gRPC server has the
// same limits, but checks them only after the message has been decoded and copied several times.
type limited struct {
	runtime.Marshaler
	limits Limits
}

// NewDecoder implements runtime.Marshaler. r must be a *largeBody.
func (m limited) NewDecoder(r io.Reader) runtime.Decoder {
	d := &decoder{limits: m.limits, body: r.(*largeBody), elements: elements.JSON{Limit: m.limits.Elements}}
	d.json = json.NewDecoder(d)
	return d
}

// decoder decodes the messages of one request. Its json.Decoder finds the end of each message: it gets the input from
// decoder.Read, and passes the message to decoder.UnmarshalJSON.
type decoder struct {
	limits   Limits
	body     *largeBody
	json     *json.Decoder
	elements elements.JSON

	target  proto.Message // for the current message
	read    int64         // bytes of the current message
	unread  []byte        // bytes that an earlier json.Decoder has read ahead
	refusal error         // from elements; no more input is read
}

// Decode implements runtime.Decoder.
func (d *decoder) Decode(v any) error {
	d.target, d.read = v.(proto.Message), 0
	err := d.json.Decode(d)
	d.target = nil
	d.body.endMessage()
	if d.read > budget.Small && d.body.stream { // a json.Decoder never shrinks its buffer
		ahead, _ := io.ReadAll(io.MultiReader(d.json.Buffered(), bytes.NewReader(d.unread))) // both are in memory
		d.json, d.unread = json.NewDecoder(d), ahead
	}
	if err == nil || err == io.EOF {
		return err
	}
	socket, _ := d.body.ReadCloser.(*socketBody)
	switch {
	case errors.Is(err, elements.ErrLimit):
		d.refuse(d.limits.ElementsError(v, err))
	case errors.Is(err, errNoMemory):
		d.refuse(rpctypes.ErrGRPCRequestTooManyRequests)
	case errors.As(err, new(tooLongError)) && d.body.stream && socket == nil: // a WebSocket has a close code for it
		d.refuse(status.Error(codes.InvalidArgument, err.Error()))
	}
	if socket != nil && socket.invalid != nil {
		socket.invalid(err) // the generated code stops reading without an error for the client
	}
	return err
}

// refuse ends the call with a gRPC error. The generated code would change the error's code, or drop it for a stream.
func (d *decoder) refuse(err error) {
	if !d.body.stream { // a client that is still sending may see only a reset connection
		_, _ = io.CopyN(io.Discard, d.body, d.maxBytes()-d.read) // the response is sent in any case
	}
	d.body.cancel(refusalError{err})
}

func (d *decoder) maxBytes() int64 { return jsonPerByte * int64(d.limits.MessageBytes) }

// Read implements io.Reader.
func (d *decoder) Read(b []byte) (int, error) {
	switch {
	case len(d.unread) > 0:
		n := copy(b, d.unread)
		d.unread = d.unread[n:]
		return n, nil
	case d.refusal != nil:
		return 0, d.refusal
	case d.read >= d.maxBytes():
		return 0, tooLongError{d.maxBytes()}
	}
	n, err := d.body.Read(b[:min(int64(len(b)), d.maxBytes()-d.read)])
	d.read += int64(n)
	if n, d.refusal = d.elements.Scan(b[:n]); d.refusal != nil {
		return n, d.refusal // the messages before this one are still decoded
	}
	return n, err
}

// UnmarshalJSON implements json.Unmarshaler.
func (d *decoder) UnmarshalJSON(message []byte) error {
	if err := d.body.reserveElements(d.elements.Most); err != nil {
		return err
	}
	err := protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(message, d.target)
	const maxErrorBytes = 1 << 10
	if err != nil && len(err.Error()) > maxErrorBytes { // it quotes the invalid value, and may be logged
		return errors.New(strings.ToValidUTF8(err.Error()[:maxErrorBytes], "") + "...")
	}
	return err
}

// refusalError is the cause with which decoder.refuse cancels the context of a request.
type refusalError struct{ error }

// causeOf returns the gRPC error with which the request of ctx was refused, or else err.
func causeOf(ctx context.Context, err error) error {
	if refusal, ok := errors.AsType[refusalError](context.Cause(ctx)); ok {
		return refusal.error
	}
	return err
}

func writeError(ctx context.Context, mux *runtime.ServeMux, m runtime.Marshaler, w http.ResponseWriter, r *http.Request, err error) {
	runtime.DefaultHTTPErrorHandler(ctx, mux, m, w, r, causeOf(ctx, err))
}

func streamError(ctx context.Context, err error) *status.Status {
	return status.Convert(causeOf(ctx, err))
}

// tooLongError reports that a request has more than limit bytes.
type tooLongError struct{ limit int64 }

func (e tooLongError) Error() string {
	return wording.Sprintf("the request is longer than %d bytes: see {--max-request-bytes}", e.limit)
}
