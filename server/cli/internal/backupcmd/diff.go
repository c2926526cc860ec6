package backupcmd

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/undo"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

// diffRun holds the flags and the state of `muster backup diff`.
type diffRun struct {
	session *client.Session
	source  *Source
	prefix  string
	values  bool
	missing []string // the data that either state lacks
}

// diffSide is one of the two states of the store that `muster backup diff` compares.
type diffSide struct {
	Revision int64     `json:"revision"`
	Time     time.Time `json:"time"`
	Live     bool      `json:"live,omitempty"` // the state is read from the running cluster

	moment archive.Moment
	period int // index in Source.periods
	state  undo.State
}

func diffCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "diff A B",
		Short: "List the keys that differ between two moments",
		Long: `List the keys that were created, changed or deleted from moment A to moment B. A moment is a
time such as 10:04 or '5m ago', a revision, the name of a hold, newest for the newest state in
the backups, or now for the running cluster. With --from, now means newest.

With --output json, each line is one object. The exit code is 0 also if the states differ.`,
	}
	d := &diffRun{source: newSource(p, cmd.Flags()).WithKeys().WithScratch(), missing: []string{}}
	cmd.Flags().StringVar(&d.prefix, "prefix", "", "compare only the keys that begin with this text")
	cmd.Flags().BoolVar(&d.values, "values", false, "also print the values")
	return sourceCommand(d.source, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		d.session = s
		err := cmdline.Interruptible(ctx, func(ctx context.Context) error { return d.run(ctx, args) })
		if ctx.Err() != nil { // the output has failed
			// Write once more. If the output is a closed pipe, as with `| head`, SIGPIPE then ends the process
			// silently. The signal was caught until now, so that the temporary files could be removed.
			fmt.Fprintln(s)
		}
		return cmp.Or(ctx.Err(), err)
	})
}

func (d *diffRun) run(ctx context.Context, args []string) error {
	now := time.Now()
	if _, err := d.source.OpenCurrent(ctx, d.session); err != nil {
		return err
	}
	var a, b diffSide
	for i, side := range []*diffSide{&a, &b} {
		moment, period, err := d.source.parseMoment(args[i], now)
		if err != nil {
			return cmdline.Usagef("%w", err)
		}
		side.moment, side.period, side.Live = moment, period, args[i] == "now" && !d.source.Direct()
	}
	first, second := &a, &b
	if a.Live { // the cluster may compact its revision while a backup is unpacked
		first, second = second, first
	}
	return d.load(ctx, first, func() error {
		return d.load(ctx, second, func() error { return d.print(ctx, a, b) })
	})
}

// load opens one side of the diff, from the running cluster or from the backups. It fills in that side's revision, time
// and state, and then runs the callback. side.state is valid only until the callback returns.
func (d *diffRun) load(ctx context.Context, side *diffSide, use func() error) (err error) {
	opt := undo.Options{Prefix: []byte(d.prefix)}
	if side.Live {
		conn := d.session.Conn()
		defer conn.Close()
		cluster := undo.Cluster{Range: conn.Range, KV: pb.NewKVClient(conn)}
		if side.Revision, err = undo.Revision(ctx, cluster, opt); err != nil {
			return err
		}
		side.Time, side.state = time.Now().UTC(), cluster.StateAt(side.Revision, opt)
		return use()
	}
	d.source.use(side.period)
	// Wait until the backups cover the requested time. Having the cluster's latest revision is not enough: the backups
	// must also show that nothing else was written up to that time.
	if d.source.Moment = side.moment; !d.source.Direct() && !side.moment.Time.IsZero() {
		if err := d.source.AwaitMoment(ctx, d.session); err != nil {
			return err
		}
	}
	return d.source.WithStore(ctx, opt.Prefix, func(store *kv.Store, point RestorePoint) error {
		side.Revision, side.Time, side.state = point.Revision, point.Time, undo.StateOf(store, opt)
		d.missing = append(d.missing, point.Missing...)
		return use()
	})
}

func (s diffSide) describe() string {
	if s.Live {
		return fmt.Sprintf("revision %d, the running cluster", s.Revision)
	}
	return fmt.Sprintf("revision %d, the state of %s", s.Revision, cmdline.TimeWithUTC(s.Time.Local()))
}

func (d *diffRun) print(ctx context.Context, a, b diffSide) error {
	w := bufio.NewWriter(d.session)
	if !d.session.JSON() {
		cmdline.Field(w, "from", "%s", a.describe())
		cmdline.Field(w, "to", "%s", b.describe())
	}
	n, err := undo.Diff(ctx, a.state, b.state, func(diff undo.Difference) error {
		fmt.Fprintln(w, d.format(diff))
		return w.Flush()
	})
	switch {
	case err != nil:
	case d.session.JSON():
		fmt.Fprintf(w, "%s\n", cmdline.CompactJSON(map[string]any{
			"type": "end", "series": d.source.periods[0].name, "a": a, "b": b, "missing": d.missing,
			"created": n.Create, "changed": n.Change, "deleted": n.Delete, "unchanged": n.Unchanged,
		}))
	default:
		cmdline.Field(w, "keys", "%d created, %d changed, %d deleted, %d unchanged",
			n.Create, n.Change, n.Delete, n.Unchanged)
	}
	return cmp.Or(err, w.Flush(), cmdline.IfMissing(d.missing))
}

func (d *diffRun) format(diff undo.Difference) string {
	if d.session.JSON() {
		return string(cmdline.CompactJSON(struct {
			Type undo.Action `json:"type"`
			jsonKey
			A *jsonVersion `json:"a,omitempty"`
			B *jsonVersion `json:"b,omitempty"`
		}{diff.Action, newJSONKey(diff.Key), d.version(diff.A), d.version(diff.B)}))
	}
	describe := func(v *mvccpb.KeyValue) string { return describeValue(v.Value, len(v.Value), v.Lease, d.values) }
	detail := describe(cmp.Or(diff.A, diff.B))
	if diff.Action == undo.Change {
		detail += " -> " + describe(diff.B)
	}
	if diff.B != nil {
		detail += fmt.Sprintf(", written at revision %d", diff.B.ModRevision)
	}
	return fmt.Sprintf("  %s  %s  (%s)", diff.Action, shortKey(diff.Key), detail)
}

// jsonVersion is the JSON form of a key's version on one side of `muster backup diff`.
type jsonVersion struct {
	ModRevision int64 `json:"mod_revision"`
	Lease       int64 `json:"lease,omitempty"`
	*jsonValue
}

func (d *diffRun) version(v *mvccpb.KeyValue) *jsonVersion {
	if v == nil {
		return nil
	}
	return &jsonVersion{v.ModRevision, v.Lease, newJSONValue(v.Value, len(v.Value), d.values)}
}
