package main

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

// slowStore takes a second for each put, without a sync or a message.
type slowStore struct{ clientv3.KV }

func (slowStore) Put(context.Context, string, string, ...clientv3.OpOption) (*clientv3.PutResponse, error) {
	time.Sleep(time.Second)
	return nil, nil
}

func TestServerThatGetsAroundADelayIsNoticedEvenIfItIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn := &clientv3.Client{KV: slowStore{}}
		r := &rig{conns: []*clientv3.Client{conn, conn, conn}}
		for _, c := range []cluster{{}, {syncDelay: time.Millisecond}, {roundTrip: time.Millisecond}} {
			err := checkDelays(t.Context(), r, &servers{setup: c, Cluster: &testproc.Cluster{Members: make([]*testproc.Member, 3)}})
			if (err == nil) != (c == cluster{}) {
				t.Errorf("%+v: got the error %v", c, err)
			}
		}
	})
}
