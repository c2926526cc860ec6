package gateway

import (
	"io"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"

	"github.com/musterhq/muster/internal/wording"
)

// jsonPerByte is the worst-case ratio of a message's JSON size to its protobuf size. JSON adds field names, encodes
// bytes in base64, and may escape every character (\u0041).
const jsonPerByte = 8

// limited is a marshaler that enforces a size limit on each message as it is read from a request. The gRPC server has a
// size limit too, but checks it only after the message has been copied several times.
type limited struct {
	runtime.Marshaler
	limit int64
}

// NewDecoder implements runtime.Marshaler.
func (m limited) NewDecoder(r io.Reader) runtime.Decoder {
	in := &limitedReader{from: r, limit: m.limit}
	next := m.Marshaler.NewDecoder(in)
	socket, _ := r.(*socketBody)
	return runtime.DecoderFunc(func(v any) error {
		in.read = 0
		err := next.Decode(v)
		if body, ok := r.(*largeBody); ok {
			body.endDecoding()
		}
		if socket != nil && socket.invalid != nil && err != nil && err != io.EOF {
			socket.invalid(err) // the generated code stops reading without an error for the client
		}
		return err
	})
}

type limitedReader struct {
	from        io.Reader
	read, limit int64 // bytes of the current message
}

// Read implements io.Reader.
func (r *limitedReader) Read(b []byte) (int, error) {
	if r.read >= r.limit {
		return 0, tooLongError{r.limit}
	}
	n, err := r.from.Read(b[:min(int64(len(b)), r.limit-r.read)])
	r.read += int64(n)
	return n, err
}

// tooLongError reports that a request has more than limit bytes.
type tooLongError struct{ limit int64 }

func (e tooLongError) Error() string {
	return wording.Sprintf("the request is longer than %d bytes: see {--max-request-bytes}", e.limit)
}
