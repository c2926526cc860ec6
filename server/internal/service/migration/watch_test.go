package migration

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

// watchMessage encodes resp as gRPC does, with one event for each of the revisions.
func watchMessage(resp *pb.WatchResponse, valueSize int, revisions ...int64) []byte {
	resp.Header = &pb.ResponseHeader{Revision: 100}
	for _, r := range revisions {
		kv := &mvccpb.KeyValue{Key: []byte("k"), Value: make([]byte, valueSize), ModRevision: r}
		resp.Events = append(resp.Events, &mvccpb.Event{Kv: kv})
	}
	b, _ := proto.Marshal(resp)
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(b))), b...)
}

func TestWatchCompletesOnlyWholeRevisions(t *testing.T) {
	plain := func(revisions ...int64) []byte { return watchMessage(&pb.WatchResponse{}, 30, revisions...) }
	for name, c := range map[string]struct {
		stream []byte
		want   string // revision and number of changes
		err    error
	}{
		"batch":      {plain(1, 2, 2, 3), "2:2 3:1 ", io.EOF},
		"fragments":  {append(watchMessage(&pb.WatchResponse{Fragment: true}, 1, 2, 3), plain(3)...), "2:1 3:2 ", io.EOF},
		"cut off":    {plain(2, 3, 3)[:len(plain(2, 3))], "2:1 ", io.EOF},
		"gap":        {plain(2, 4), "2:1 ", errHistoryLost},
		"compacted":  {watchMessage(&pb.WatchResponse{CompactRevision: 5}, 0), "", errHistoryLost},
		"bad length": {[]byte{0, 0, 0, 0, 2, 0x5a, 0x7f}, "", errBadResponse},
	} {
		var got string
		err := readRevisions(bufio.NewReader(bytes.NewReader(c.stream)), 1, func(part []*mvccpb.KeyValue, _ bool) error {
			got += fmt.Sprintf("%d:%d ", part[0].ModRevision, len(part))
			return nil
		})
		if got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: %q and %v, want %q and %v", name, got, err, c.want, c.err)
		}
	}
}

// Memory must depend neither on the size of a message nor on that of a revision.
func TestWatchReadsLittleAhead(t *testing.T) {
	in := bytes.NewReader(watchMessage(&pb.WatchResponse{}, stepBytes, 2, 3, 3, 3, 3, 3, 4, 5))
	unread, complete := in.Len(), 0
	err := readRevisions(bufio.NewReader(in), 1, func(_ []*mvccpb.KeyValue, last bool) error {
		if n := unread - in.Len(); n > 3*stepBytes {
			t.Errorf("%d bytes were read for one part", n)
		}
		if unread = in.Len(); last {
			complete++
		}
		return nil
	})
	if err != io.EOF || complete != 4 {
		t.Errorf("%d revisions and %v, want 4 and EOF", complete, err)
	}
}
