package etcdapi

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	grpcproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// codec is gRPC's codec for protobuf. It also accepts messages that are encoded already.
type codec struct{ encoding.CodecV2 }

func newCodec() codec { return codec{encoding.GetCodecV2(grpcproto.Name)} }

// Marshal implements encoding.CodecV2.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	switch v := v.(type) {
	case *encodedResponse:
		return slices.Clone(v[:]), nil // the stream reuses v for the next response
	case mem.BufferSlice:
		return v, nil
	}
	return c.CodecV2.Marshal(v)
}

// messageBuffers has the buffers in which the frames of a received message are joined. gRPC's default pool has no size
// between 32 KiB and 1 MiB, and clears the whole buffer for each message.
var messageBuffers = mem.NewTieredBufferPool(16<<10, 32<<10, 64<<10, 128<<10, 256<<10, 512<<10, 1<<20)

// chunkBytes is the size of the buffers into which large messages are encoded.
const chunkBytes = 32 << 10

var chunkPool = sync.Pool{New: func() any { return new(make([]byte, 0, chunkBytes)) }}

// largeMessage is an encoded message that holds a memory reservation. Sending a message only queues it: gRPC writes and
// frees the chunks later, one by one, and the reservation shrinks as they are freed.
type largeMessage struct {
	mem.NopBufferPool // for Get, which is not called

	reservation *budget.Reservation
	chunks      mem.BufferSlice
	unfreed     atomic.Int64 // chunks
}

// encodeLarge encodes m, and takes ownership of the memory reservation r, even if it fails. The caller must free the
// result.
//
// It removes the keys from m as it goes, so that the message and its encoding together need little more memory than
// either alone.
func encodeLarge(m proto.Message, r *budget.Reservation) (*largeMessage, error) {
	var e encoder
	if err := e.fields(m.ProtoReflect()); err != nil {
		r.Release()
		return nil, err
	}
	e.room() // even an empty message needs a chunk, whose release ends the reservation
	l := &largeMessage{reservation: r, chunks: make(mem.BufferSlice, len(e.chunks))}
	for i, c := range e.chunks {
		l.chunks[i] = mem.NewBuffer(c, l)
	}
	l.unfreed.Store(int64(len(l.chunks)))
	r.Resize(int64(len(l.chunks)) * chunkBytes)
	r.StartSending()
	return l, nil
}

// buffers returns the encoded message for one call of SendMsg, which frees the result. ctx is the handler's context.
func (l *largeMessage) buffers(ctx context.Context) mem.BufferSlice {
	l.chunks.Ref()
	tracked := make([]trackedChunk, len(l.chunks))
	out := make(mem.BufferSlice, len(l.chunks), len(l.chunks)+1) // a watch appends its ID
	for i, c := range l.chunks {
		tracked[i].Buffer, tracked[i].reservation = c, l.reservation
		out[i] = &tracked[i]
	}
	out[0] = firstChunk{out[0], context.AfterFunc(streamContext(ctx), l.reservation.Release)}
	return out
}

// streamContext returns the context of the gRPC stream to which a handler's context belongs. Unlike the contexts that
// interceptors derive from it, it ends only when the stream is reset or finished.
func streamContext(ctx context.Context) context.Context {
	if stream, ok := grpc.ServerTransportStreamFromContext(ctx).(interface{ Context() context.Context }); ok {
		return stream.Context()
	}
	return ctx
}

// firstChunk wraps the first buffer of a large message, so that the message's memory reservation doesn't leak. If a
// stream is reset just before a message is queued, gRPC drops the message without freeing its buffers. So the
// reservation is also released if the stream's context ends before SendMsg calls Free for its own reference.
type firstChunk struct {
	mem.Buffer
	stop func() bool // keeps the end of the stream from releasing the reservation
}

// Free implements mem.Buffer.
func (c firstChunk) Free() {
	c.stop()
	c.Buffer.Free()
}

// free releases the message's own references to its chunks. The method buffers must not be called afterwards.
func (l *largeMessage) free() { l.chunks.Free() }

// Put implements mem.BufferPool. It is called when the last reference to a chunk is freed.
func (l *largeMessage) Put(chunk *[]byte) {
	*chunk = (*chunk)[:0]
	chunkPool.Put(chunk)
	if n := l.unfreed.Add(-1); n > 0 {
		l.reservation.Resize(n * chunkBytes)
	} else {
		l.reservation.Release()
	}
}

// trackedChunk is one buffer of a large response. When gRPC starts writing it, the chunk tells the memory budget that
// the client is still reading. Reporting progress when the buffer is freed would be too late: over net/http, gRPC frees
// all buffers only at the end.
type trackedChunk struct {
	mem.Buffer
	reservation *budget.Reservation
	begun       atomic.Bool
}

// ReadOnlyData implements mem.Buffer.
func (c *trackedChunk) ReadOnlyData() []byte {
	if !c.begun.Swap(true) {
		c.reservation.Sent(c.Len())
	}
	return c.Buffer.ReadOnlyData()
}

// encoder writes protobuf into chunks.
type encoder struct {
	chunks  []*[]byte
	scratch []byte
}

// room returns the chunk to write to. It adds a new chunk if the last one is full.
func (e *encoder) room() *[]byte {
	if n := len(e.chunks); n == 0 || len(*e.chunks[n-1]) == chunkBytes {
		e.chunks = append(e.chunks, chunkPool.Get().(*[]byte))
	}
	return e.chunks[len(e.chunks)-1]
}

func (e *encoder) write(b []byte) {
	for len(b) > 0 {
		c := e.room()
		n := min(len(b), chunkBytes-len(*c))
		*c, b = append(*c, b[:n]...), b[n:]
	}
}

// begin writes the tag and the length of a field that holds bytes or a message.
func (e *encoder) begin(field protowire.Number, size int) {
	e.scratch = appendLength(e.scratch[:0], field, size)
	e.write(e.scratch)
}

func appendLength(b []byte, field protowire.Number, size int) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.BytesType), uint64(size))
}

// fields writes the fields of m one by one. etcd's messages have no maps.
func (e *encoder) fields(m protoreflect.Message) error {
	all := m.Descriptor().Fields()
	for i := range all.Len() {
		if f := all.Get(i); m.Has(f) {
			if err := e.field(m, f); err != nil {
				return err
			}
		}
	}
	return nil
}

func (e *encoder) field(m protoreflect.Message, f protoreflect.FieldDescriptor) error {
	if f.Kind() != protoreflect.MessageKind && f.Kind() != protoreflect.BytesKind {
		alone := m.New()
		alone.Set(f, m.Get(f))
		return e.whole(alone.Interface(), proto.Size(alone.Interface()))
	}
	if !f.IsList() {
		return e.value(f, m.Get(f))
	}
	number := f.Number()
	switch r := m.Interface().(type) { // each has one list
	case *pb.RangeResponse:
		e.keyValues(number, r.Kvs)
	case *pb.DeleteRangeResponse:
		e.keyValues(number, r.PrevKvs)
	case *pb.LeaseTimeToLiveResponse:
		for _, key := range r.Keys {
			e.begin(number, len(key))
			e.write(key)
		}
	case *pb.TxnResponse:
		for _, op := range r.Responses {
			if err := e.value(f, protoreflect.ValueOfMessage(op.ProtoReflect())); err != nil {
				return err
			}
			dropResponse(op)
		}
	default:
		list := m.Get(f).List()
		for i := range list.Len() {
			if err := e.value(f, list.Get(i)); err != nil {
				return err
			}
		}
	}
	return nil
}

// value writes one value of a field that holds bytes or messages.
func (e *encoder) value(f protoreflect.FieldDescriptor, v protoreflect.Value) error {
	if f.Kind() == protoreflect.BytesKind {
		e.begin(f.Number(), len(v.Bytes()))
		e.write(v.Bytes())
		return nil
	}
	m := v.Message()
	size := proto.Size(m.Interface())
	e.begin(f.Number(), size)
	if size > chunkBytes {
		return e.fields(m)
	}
	return e.whole(m.Interface(), size)
}

// whole encodes m in one piece. It relies on protobuf's cached sizes, so the caller must have just computed size with
// [proto.Size].
func (e *encoder) whole(m proto.Message, size int) (err error) {
	options := proto.MarshalOptions{UseCachedSize: true}
	if c := e.room(); size <= chunkBytes-len(*c) {
		*c, err = options.MarshalAppend(*c, m)
		return err
	}
	e.scratch, err = options.MarshalAppend(e.scratch[:0], m)
	e.write(e.scratch)
	return err
}

// keyValues encodes kvs without reflection, because key-value pairs make up most of a large message. It drops each
// pair afterwards.
func (e *encoder) keyValues(field protowire.Number, kvs []*mvccpb.KeyValue) {
	const key, create, mod, version, value, lease = 1, 2, 3, 4, 5, 6 // field numbers
	number := func(b []byte, field protowire.Number, v int64) []byte {
		if v == 0 {
			return b
		}
		return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.VarintType), uint64(v))
	}
	var beforeKey, beforeValue, afterValue []byte
	for i, kv := range kvs {
		beforeKey = beforeKey[:0]
		if len(kv.Key) > 0 {
			beforeKey = appendLength(beforeKey, key, len(kv.Key))
		}
		beforeValue = number(beforeValue[:0], create, kv.CreateRevision)
		beforeValue = number(beforeValue, mod, kv.ModRevision)
		beforeValue = number(beforeValue, version, kv.Version)
		if len(kv.Value) > 0 {
			beforeValue = appendLength(beforeValue, value, len(kv.Value))
		}
		afterValue = number(afterValue[:0], lease, kv.Lease)

		e.begin(field, len(beforeKey)+len(kv.Key)+len(beforeValue)+len(kv.Value)+len(afterValue))
		e.write(beforeKey)
		e.write(kv.Key)
		e.write(beforeValue)
		e.write(kv.Value)
		e.write(afterValue)
		drop(kvs[i : i+1])
	}
}

// drop lets the garbage collector free key-value pairs that are encoded. It also clears each pair, because the store
// allocates a pair together with others, or with the list.
func drop(kvs []*mvccpb.KeyValue) {
	for i, kv := range kvs {
		if kv != nil {
			kv.Key, kv.Value, kvs[i] = nil, nil, nil
		}
	}
}

// dropResponse calls drop for all pairs in op. The audit log and the statistics still need the rest of op.
func dropResponse(op *pb.ResponseOp) {
	drop(op.GetResponseRange().GetKvs())
	drop(op.GetResponseDeleteRange().GetPrevKvs())
	drop([]*mvccpb.KeyValue{op.GetResponsePut().GetPrevKv()})
	for _, nested := range op.GetResponseTxn().GetResponses() {
		dropResponse(nested)
	}
}
