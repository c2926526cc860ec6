package main

import (
	"context"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cmd/muster/internal/exit"
)

func (a *app) compactCommand() *cobra.Command {
	req := &pb.CompactionRequest{}
	cmd := a.apiCommand(&cobra.Command{
		Use:     "compact REVISION",
		Aliases: []string{"compaction"},
		Short:   "Discard the history before a revision",
		Long: `Discard the history before a revision, which can then be neither read nor watched. The current
values stay. The output of ` + "`muster get KEY --output json`" + ` has the current revision.`,
		Args: wantArgs(1, 1),
	}, func(ctx context.Context, s *session, args []string) (err error) {
		if req.Revision, err = strconv.ParseInt(args[0], 10, 64); err != nil || req.Revision < 0 {
			return exit.Usagef("revision %q: want a number", args[0])
		}
		resp, err := pb.NewKVClient(s.etcd).Compact(ctx, req)
		return s.confirm(resp, err, "compacted revision %d", req.Revision)
	})
	cmd.Flags().BoolVar(&req.Physical, "physical", false, "wait until the member has removed the old revisions from its store")
	return cmd
}

func (a *app) alarmCommand() *cobra.Command {
	command := func(name, short string, disarm bool) *cobra.Command {
		return a.apiCommand(&cobra.Command{Use: name, Short: short, Args: noArgs}, func(ctx context.Context, s *session, _ []string) error {
			resp, err := pb.NewMaintenanceClient(s.etcd).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_GET})
			if err == nil && disarm {
				resp, err = s.disarm(ctx, resp.GetAlarms())
			}
			if err != nil {
				return err
			}
			return s.printResponse(resp, views{text: func(w io.Writer) {
				for _, alarm := range resp.GetAlarms() {
					fmt.Fprintf(w, "memberID:%d alarm:%s\n", alarm.GetMemberID(), alarm.GetAlarm())
				}
			}})
		})
	}
	return commandGroup("alarm", "List or clear the alarms with which a cluster refuses writes",
		command("list", "List the alarms; `muster why` explains them", false),
		command("disarm", "Clear all alarms, and list them", true))
}

// disarm clears alarms, and returns those that were still raised.
func (s *session) disarm(ctx context.Context, alarms []*pb.AlarmMember) (*pb.AlarmResponse, error) {
	cleared := &pb.AlarmResponse{}
	for _, alarm := range alarms {
		req := &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: alarm.GetMemberID(), Alarm: alarm.GetAlarm()}
		resp, err := pb.NewMaintenanceClient(s.etcd).Alarm(ctx, req)
		if err != nil && len(cleared.Alarms) > 0 {
			return nil, &exit.Error{Code: exit.Unknown, Err: fmt.Errorf("only some alarms were cleared: %w", err)}
		} else if err != nil {
			return nil, err
		}
		cleared.Alarms = append(cleared.Alarms, resp.GetAlarms()...)
	}
	return cleared, nil
}
