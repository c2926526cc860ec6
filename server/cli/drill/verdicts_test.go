package drill

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/cli/internal/clustercmd"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// check runs `muster check` at a member, and returns an error unless it says yes.
func (r *run) check(ctx context.Context, at *member, args ...string) error {
	var out bytes.Buffer
	p := &cmdline.Process{Out: &out, Err: &out, Network: r.Net.Node(servertest.ClientHost), Env: map[string]string{}}
	if r.options.clientTLS() {
		p.Env["MUSTER_TOKEN"] = r.options.token
	}
	cmd := clustercmd.Check(p)
	cmd.SilenceErrors, cmd.SilenceUsage = true, true
	cmd.SetArgs(append(args, "--endpoint", at.ClientAddr()))
	if err := cmd.ExecuteContext(ctx); err != nil {
		return fmt.Errorf("muster check at %s: %w\n%s", at.Name, err, &out)
	}
	return nil
}

// checkWhole returns an error unless `muster check` says yes at the leader. It skips a degraded cluster: one that has
// shrunk to fewer copies than it once had is not whole.
func (e *episode) checkWhole(ctx context.Context) error {
	leader := e.leader()
	if s := leader.Server(); s != nil && s.Status().Degraded != nil {
		return nil
	}
	return e.check(ctx, leader)
}

// watchVerdicts runs `muster check` at one member after the other until ctx ends. It fails the run if the check says
// yes although the members that were down throughout the check require a no.
func (r *run) watchVerdicts(ctx context.Context) {
	for i := 0; sleep(ctx, time.Second); i++ {
		all := r.all()
		at := all[i/2%len(all)]
		voters, down := r.votersAndDown(at)
		changes := r.changes.Load()
		var wrong bool
		if i%2 == 0 {
			wrong = r.check(ctx, at) == nil && len(down) > 0
		} else {
			left := slices.DeleteFunc(slices.Clone(voters), func(name string) bool { return name == at.Name || slices.Contains(down, name) })
			wrong = r.check(ctx, at, "--can-stop") == nil && len(left) <= len(voters)/2
		}
		if v, d := r.votersAndDown(at); wrong && changes == r.changes.Load() && slices.Equal(v, voters) && slices.Equal(d, down) {
			r.fail("muster check at %s says yes (--can-stop: %v) with the voters %v, while %v are down", at.Name, i%2 == 1, voters, down)
		}
	}
}

// votersAndDown returns the names of the voters and of the stopped members, according to the membership of member at.
func (r *run) votersAndDown(at *member) (voters, down []string) {
	s := at.Server()
	if s == nil {
		return nil, nil
	}
	for _, m := range s.Status().Members {
		if m.Role == cluster.Voter {
			voters = append(voters, m.Name)
		}
		if host, ok := r.byName.Load(m.Name); ok && host.(*member).Server() == nil {
			down = append(down, m.Name)
		}
	}
	return voters, down
}
