package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

const (
	modestRate    = 100             // updates per second
	modestCommand = "modest-client" // the first argument with which this program runs a modestClient
)

// modestClient updates the objects of the suite rates at a fixed rate.
type modestClient struct {
	Endpoints []string
	Duration  time.Duration
}

func (m modestClient) run(ctx context.Context, conns []*clientv3.Client) (measure.Window, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	u, err := newUpdater(ctx, updated, conns, conns[0])
	if err != nil {
		return measure.Window{}, err
	}
	return u.run(ctx, modestRate, m.Duration)
}

// runAsProcess runs the client in a separate process, so that the flooding client's goroutines don't delay it.
func (m modestClient) runAsProcess(ctx context.Context) (w measure.Window, err error) {
	self, selfErr := os.Executable()
	settings, err := json.Marshal(m)
	if err := errors.Join(selfErr, err); err != nil {
		return w, err
	}
	cmd := exec.CommandContext(ctx, self, modestCommand, string(settings))
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err == nil {
		err = json.Unmarshal(out, &w)
	}
	return w, err
}

// modestMain is the main function of the process that runAsProcess starts.
func modestMain(ctx context.Context, settings string) error {
	var m modestClient
	if err := json.Unmarshal([]byte(settings), &m); err != nil {
		return err
	}
	var members []*testproc.Member
	for _, e := range m.Endpoints {
		members = append(members, &testproc.Member{Client: e})
	}
	conns, err := dial(members)
	defer closeAll(conns)
	if err != nil {
		return err
	}
	for _, c := range conns { // connecting is not part of the measurement
		if _, err := c.Get(ctx, "bench/connect", clientv3.WithSerializable()); err != nil {
			return err
		}
	}
	w, err := m.run(ctx, conns)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(w)
}
