package main

import (
	"io"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

func TestRelayTimesOnlyUnaryCalls(t *testing.T) {
	for _, piece := range []int{1, 7, 1000} { // bytes in one write
		synctest.Test(t, func(t *testing.T) {
			var timer callTimer
			client, front := net.Pipe()
			server, back := net.Pipe()
			defer client.Close()
			go timer.relay(front, back)
			go io.Copy(io.Discard, client)
			go io.Copy(io.Discard, server)
			frame := func(kind, flags, stream byte) []byte {
				return append([]byte{0, 1, 0, kind, flags, 0, 0, 0, stream}, make([]byte, 256)...)
			}
			send := func(from net.Conn, frames ...[]byte) {
				for b := range slices.Chunk(slices.Concat(frames...), piece) {
					from.Write(b)
				}
				time.Sleep(time.Second)
			}
			const watch, answered, cancelled = 1, 3, 5
			send(client, []byte(clientPreface), frame(dataFrame, 0, watch),
				frame(dataFrame, endStreamFlag, answered), frame(dataFrame, endStreamFlag, cancelled))
			send(server, frame(headersFrame, 0, answered), frame(dataFrame, 0, answered))
			send(server, frame(headersFrame, endStreamFlag, answered), frame(headersFrame, endStreamFlag, watch))
			send(client, frame(resetFrame, 0, cancelled), frame(resetFrame, 0, answered))
			if got, want := timer.take(), []time.Duration{2 * time.Second, 3 * time.Second}; !slices.Equal(got, want) {
				t.Errorf("in pieces of %d bytes: latencies %v, want %v", piece, got, want)
			}
		})
	}
}

func TestRecordedSampleLeavesOutCredentialsAndTheHost(t *testing.T) {
	var kvs []*mvccpb.KeyValue
	for _, kv := range [][2]string{
		{"configmaps/team-a/kube-root-ca.crt", "certificate"},
		{"events/team-a/scheduled", "default-scheduler-host,"},
		{"leases/kube-node-lease/worker-1", "lease,"},
		{"leases/kube-system/kube-scheduler", "host"},
		{"pods/team-a/web", "pod"},
		{"secrets/team-a/web", "secret"},
	} {
		kvs = append(kvs, &mvccpb.KeyValue{Key: []byte("/registry/" + kv[0]), Value: []byte(kv[1])})
	}
	if got, want := string(sampleOf(kvs, "host")), "default-scheduler-aaaa,lease,pod"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
