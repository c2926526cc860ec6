package gateway

import (
	"io"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"

	"github.com/musterhq/muster/internal/wording"
)

// jsonPerByte is how much longer a message can be in JSON than in protobuf: bytes
// are in base64, each of whose letters may be escaped (\u0041), and fields have
// names.
const jsonPerByte = 8

// limited is a marshaler that refuses messages longer than limit bytes while it reads
// them. A request can hold any number of messages. The gRPC server would refuse a long
// message as well, but only after several copies of it are in memory.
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
