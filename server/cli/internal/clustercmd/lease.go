package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// These types are the JSON that etcdctl prints about leases. Their fields differ from those of the API.
type (
	renewalJSON struct {
		*pb.ResponseHeader
		ID, TTL int64
	}
	grantJSON struct {
		renewalJSON
		Error string
	}
	timeToLiveJSON struct {
		*pb.ResponseHeader
		ID         int64    `json:"id"`
		TTL        int64    `json:"ttl"`
		GrantedTTL int64    `json:"granted-ttl"`
		Keys       [][]byte `json:"keys"`
	}
	leaseListJSON struct {
		*pb.ResponseHeader
		Leases []leaseJSON `json:"leases"`
	}
	leaseJSON struct {
		ID int64 `json:"id"`
	}
)

// Lease returns the command `muster lease`.
func Lease(p *cmdline.Process) *cobra.Command {
	return cmdline.Group("lease", "Grant, renew, revoke and list leases, at whose end keys are deleted",
		leaseGrantCommand(p), leaseRevokeCommand(p), leaseTimeToLiveCommand(p), leaseListCommand(p), leaseKeepAliveCommand(p))
}

// leaseIDCommand returns a command whose argument is the ID of a lease.
func leaseIDCommand(p *cmdline.Process, name, short string, run func(ctx context.Context, s *client.Session, id int64) error) *cobra.Command {
	return smallCommand(p, name+" ID", short, func(ctx context.Context, s *client.Session, args []string) error {
		id, err := parseLease(args[0])
		if err != nil {
			return err
		}
		return run(ctx, s, id)
	})
}

// leaseFields returns a function that writes the ID and the TTL of a lease in the format "fields".
func leaseFields(s *client.Session, id, ttl int64) func(io.Writer) {
	return func(w io.Writer) {
		s.WriteLeaseField(w, "ID", id)
		client.WriteField(w, "TTL", ttl)
	}
}

func leaseGrantCommand(p *cmdline.Process) *cobra.Command {
	return client.APICommand(p, &cobra.Command{
		Use: "grant TTL", Short: "Create a lease that ends TTL seconds after its last renewal",
	}, func(ctx context.Context, s *client.Session, args []string) error {
		ttl, err := units.ParseSeconds(args[0])
		if err != nil {
			return cmdline.Usagef("%w", err)
		}
		r, err := pb.NewLeaseClient(s.Etcd).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: ttl})
		if err != nil {
			return err
		}
		granted := grantJSON{renewalJSON{r.Header, r.ID, r.TTL}, r.Error}
		return s.PrintResponse(r, client.Views{
			Text:     func(w io.Writer) { fmt.Fprintf(w, "lease %016x granted with TTL(%ds)\n", r.ID, r.TTL) },
			Fields:   leaseFields(s, r.ID, r.TTL),
			EtcdJSON: granted,
			OwnJSON:  granted,
		})
	})
}

func leaseRevokeCommand(p *cmdline.Process) *cobra.Command {
	return leaseIDCommand(p, "revoke", "End a lease, and delete its keys", func(ctx context.Context, s *client.Session, id int64) error {
		resp, err := pb.NewLeaseClient(s.Etcd).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: id})
		s.AlreadySo(errors.Is(err, rpctypes.ErrGRPCLeaseNotFound), "there is no lease %016x", id)
		return s.PrintChange(resp, err, "lease %016x revoked", id)
	})
}

func leaseTimeToLiveCommand(p *cmdline.Process) *cobra.Command {
	var withKeys bool
	cmd := leaseIDCommand(p, "timetolive", "Show the remaining time of a lease", func(ctx context.Context, s *client.Session, id int64) error {
		r, err := pb.NewLeaseClient(s.Etcd).LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: id, Keys: withKeys})
		if err != nil {
			return err
		}
		return s.PrintResponse(r, client.Views{
			Text: func(w io.Writer) {
				if r.GrantedTTL == 0 && r.TTL == -1 {
					fmt.Fprintf(w, "lease %016x already expired\n", id)
					return
				}
				fmt.Fprintf(w, "lease %016x granted with TTL(%ds), remaining(%ds)", id, r.GrantedTTL, r.TTL)
				if withKeys {
					var keys []string
					for _, key := range r.Keys {
						keys = append(keys, s.Text(key))
					}
					fmt.Fprintf(w, ", attached keys(%v)", keys)
				}
				fmt.Fprintln(w)
			},
			Fields: func(w io.Writer) {
				leaseFields(s, id, r.TTL)(w)
				client.WriteField(w, "GrantedTTL", r.GrantedTTL)
				for _, key := range r.Keys {
					client.WriteField(w, "Key", key)
				}
			},
			EtcdJSON: timeToLiveJSON{r.Header, id, r.TTL, r.GrantedTTL, r.Keys},
		})
	})
	cmd.Flags().BoolVar(&withKeys, "keys", false, "also show the keys of the lease")
	return cmd
}

func leaseListCommand(p *cmdline.Process) *cobra.Command {
	return client.APICommand(p, &cobra.Command{
		Use: "list", Short: "List the IDs of all leases",
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		r, err := pb.NewLeaseClient(s.Etcd).LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
		if err != nil {
			return err
		}
		leases := make([]leaseJSON, len(r.Leases))
		for i, l := range r.Leases {
			leases[i].ID = l.GetID()
		}
		return s.PrintResponse(r, client.Views{
			Text: func(w io.Writer) {
				fmt.Fprintf(w, "found %d leases\n", len(leases))
				for _, l := range leases {
					fmt.Fprintf(w, "%016x\n", l.ID)
				}
			},
			Fields: func(w io.Writer) {
				for _, l := range r.Leases {
					s.WriteLeaseField(w, "ID", l.GetID())
				}
			},
			EtcdJSON: leaseListJSON{r.Header, leases},
		})
	})
}

func leaseKeepAliveCommand(p *cmdline.Process) *cobra.Command {
	var once bool
	cmd := leaseIDCommand(p, "keep-alive", "Renew a lease until interrupted", func(ctx context.Context, s *client.Session, id int64) error {
		renewed := errors.New("renewed once")
		err := s.Etcd.KeepAlive(ctx, id, func(r *pb.LeaseKeepAliveResponse, _ time.Time) error {
			err := s.PrintResponse(r, client.Views{
				Text:     func(w io.Writer) { fmt.Fprintf(w, "lease %016x keepalived with TTL(%d)\n", id, r.TTL) },
				Fields:   leaseFields(s, id, r.TTL),
				EtcdJSON: renewalJSON{r.Header, id, r.TTL},
			})
			if err == nil && once {
				return renewed
			}
			return err
		})
		if errors.Is(err, renewed) {
			return nil
		}
		return err
	})
	cmd.Flags().BoolVar(&once, "once", false, "renew the lease once, and exit")
	return cmd
}
