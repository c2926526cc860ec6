package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// Compact returns the command `muster compact`.
func Compact(p *cmdline.Process) *cobra.Command {
	req := &pb.CompactionRequest{}
	cmd := client.APICommand(p, &cobra.Command{
		Use:     "compact REVISION",
		Aliases: []string{"compaction"},
		Short:   "Discard the history before a revision",
		Long: `Discard the history before a revision, which can then be neither read nor watched. The current
values stay. The output of ` + "`muster get KEY --output json`" + ` has the current revision.`,
	}, func(ctx context.Context, s *client.Session, args []string) (err error) {
		if req.Revision, err = strconv.ParseInt(args[0], 10, 64); err != nil || req.Revision < 0 {
			return cmdline.Usagef("revision %q: want a number", args[0])
		}
		resp, err := pb.NewKVClient(s.Etcd).Compact(ctx, req)
		s.AlreadySo(errors.Is(err, rpctypes.ErrGRPCCompacted), "the history before revision %d is compacted already", req.Revision)
		return s.PrintChange(resp, err, "compacted revision %d", req.Revision)
	})
	cmd.Flags().BoolVar(&req.Physical, "physical", false,
		"wait until the member has removed the old revisions from its store")
	return cmd
}

// Alarm returns the command `muster alarm`.
func Alarm(p *cmdline.Process) *cobra.Command {
	command := func(name, short string, disarm bool) *cobra.Command {
		return smallCommand(p, name, short, func(ctx context.Context, s *client.Session, _ []string) error {
			resp, err := pb.NewMaintenanceClient(s.Etcd).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_GET})
			if err == nil && disarm {
				resp, err = disarmAll(ctx, s, resp.GetAlarms())
			}
			if err != nil {
				return err
			}
			if s.AlreadySo(disarm && len(resp.GetAlarms()) == 0, "there is no alarm"); s.Unchanged && s.Style == client.OwnStyle {
				return s.PrintDone(admin.Done{}, nil)
			}
			views := client.Views{Text: func(w io.Writer) {
				for _, alarm := range resp.GetAlarms() {
					fmt.Fprintf(w, "memberID:%d alarm:%s\n", alarm.GetMemberID(), alarm.GetAlarm())
				}
			}}
			if disarm {
				views.OwnJSON = resp
			}
			return s.PrintResponse(resp, views)
		})
	}
	return cmdline.Group("alarm", "List or clear the alarms with which a cluster refuses writes",
		command("list", "List the alarms; `muster why` explains them", false),
		command("disarm", "Clear all alarms, and list them", true))
}

// disarmAll clears the given alarms, and returns the ones that were active before the call.
func disarmAll(ctx context.Context, s *client.Session, alarms []*pb.AlarmMember) (*pb.AlarmResponse, error) {
	cleared := &pb.AlarmResponse{}
	for _, alarm := range alarms {
		req := &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: alarm.GetMemberID(), Alarm: alarm.GetAlarm()}
		resp, err := pb.NewMaintenanceClient(s.Etcd).Alarm(ctx, req)
		if err != nil && len(cleared.Alarms) > 0 {
			return nil, &cmdline.ExitError{Code: cmdline.ExitUnknown, Err: fmt.Errorf("only some alarms were cleared: %w", err)}
		} else if err != nil {
			return nil, err
		}
		cleared.Alarms = append(cleared.Alarms, resp.GetAlarms()...)
	}
	return cleared, nil
}
