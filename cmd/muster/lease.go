package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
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

func (a *app) leaseCommand() *cobra.Command {
	return commandGroup("lease", "Grant, renew, revoke and list leases, at whose end keys are deleted",
		a.leaseGrantCommand(), a.leaseRevokeCommand(), a.leaseTimeToLiveCommand(), a.leaseListCommand(), a.leaseKeepAliveCommand())
}

// leaseIDCommand returns a command whose argument is the ID of a lease.
func (a *app) leaseIDCommand(name, short string, run func(ctx context.Context, s *session, id int64) error) *cobra.Command {
	cmd := &cobra.Command{Use: name + " ID", Short: short, Args: wantArgs(1, 1)}
	return a.apiCommand(cmd, func(ctx context.Context, s *session, args []string) error {
		id, err := parseLease(args[0])
		if err != nil {
			return err
		}
		return run(ctx, s, id)
	})
}

// leaseFields returns a function that writes the ID and the TTL of a lease in the format "fields".
func (s *session) leaseFields(id, ttl int64) func(io.Writer) {
	return func(w io.Writer) {
		s.writeLeaseField(w, "ID", id)
		writeField(w, "TTL", ttl)
	}
}

func (a *app) leaseGrantCommand() *cobra.Command {
	return a.apiCommand(&cobra.Command{
		Use: "grant TTL", Short: "Create a lease that ends TTL seconds after its last renewal", Args: wantArgs(1, 1),
	}, func(ctx context.Context, s *session, args []string) error {
		ttl, err := parseTTL(args[0])
		if err != nil {
			return err
		}
		r, err := pb.NewLeaseClient(s.etcd).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: ttl})
		if err != nil {
			return err
		}
		return s.printResponse(r, views{
			text:     func(w io.Writer) { fmt.Fprintf(w, "lease %016x granted with TTL(%ds)\n", r.ID, r.TTL) },
			fields:   s.leaseFields(r.ID, r.TTL),
			etcdJSON: grantJSON{renewalJSON{r.Header, r.ID, r.TTL}, r.Error},
		})
	})
}

func (a *app) leaseRevokeCommand() *cobra.Command {
	return a.leaseIDCommand("revoke", "End a lease, and delete its keys", func(ctx context.Context, s *session, id int64) error {
		resp, err := pb.NewLeaseClient(s.etcd).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: id})
		return s.confirm(resp, err, "lease %016x revoked", id)
	})
}

func (a *app) leaseTimeToLiveCommand() *cobra.Command {
	var withKeys bool
	cmd := a.leaseIDCommand("timetolive", "Show the remaining time of a lease", func(ctx context.Context, s *session, id int64) error {
		r, err := pb.NewLeaseClient(s.etcd).LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: id, Keys: withKeys})
		if err != nil {
			return err
		}
		return s.printResponse(r, views{
			text: func(w io.Writer) {
				if r.GrantedTTL == 0 && r.TTL == -1 {
					fmt.Fprintf(w, "lease %016x already expired\n", id)
					return
				}
				fmt.Fprintf(w, "lease %016x granted with TTL(%ds), remaining(%ds)", id, r.GrantedTTL, r.TTL)
				if withKeys {
					var keys []string
					for _, key := range r.Keys {
						keys = append(keys, s.text(key))
					}
					fmt.Fprintf(w, ", attached keys(%v)", keys)
				}
				fmt.Fprintln(w)
			},
			fields: func(w io.Writer) {
				s.leaseFields(id, r.TTL)(w)
				writeField(w, "GrantedTTL", r.GrantedTTL)
				for _, key := range r.Keys {
					writeField(w, "Key", key)
				}
			},
			etcdJSON: timeToLiveJSON{r.Header, id, r.TTL, r.GrantedTTL, r.Keys},
		})
	})
	cmd.Flags().BoolVar(&withKeys, "keys", false, "also show the keys of the lease")
	return cmd
}

func (a *app) leaseListCommand() *cobra.Command {
	return a.apiCommand(&cobra.Command{
		Use: "list", Short: "List the IDs of all leases", Args: noArgs,
	}, func(ctx context.Context, s *session, _ []string) error {
		r, err := pb.NewLeaseClient(s.etcd).LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
		if err != nil {
			return err
		}
		leases := make([]leaseJSON, len(r.Leases))
		for i, l := range r.Leases {
			leases[i].ID = l.GetID()
		}
		return s.printResponse(r, views{
			text: func(w io.Writer) {
				fmt.Fprintf(w, "found %d leases\n", len(leases))
				for _, l := range leases {
					fmt.Fprintf(w, "%016x\n", l.ID)
				}
			},
			fields: func(w io.Writer) {
				for _, l := range r.Leases {
					s.writeLeaseField(w, "ID", l.GetID())
				}
			},
			etcdJSON: leaseListJSON{r.Header, leases},
		})
	})
}

func (a *app) leaseKeepAliveCommand() *cobra.Command {
	var once bool
	cmd := a.leaseIDCommand("keep-alive", "Renew a lease until interrupted", func(ctx context.Context, s *session, id int64) error {
		renewed := errors.New("renewed once")
		err := s.etcd.KeepAlive(ctx, id, func(r *pb.LeaseKeepAliveResponse, _ time.Time) error {
			err := s.printResponse(r, views{
				text:     func(w io.Writer) { fmt.Fprintf(w, "lease %016x keepalived with TTL(%d)\n", id, r.TTL) },
				fields:   s.leaseFields(id, r.TTL),
				etcdJSON: renewalJSON{r.Header, id, r.TTL},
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
