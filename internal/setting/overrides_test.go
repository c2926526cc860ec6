package setting

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/musterhq/muster/cluster"
)

func TestEachOverrideIsReportedOnce(t *testing.T) {
	var o Overrides
	configured := cluster.Policy{Floor: 3, AllVote: true, ListedOnly: true}
	for i, step := range []struct {
		stored cluster.Policy
		want   string
	}{
		{cluster.Policy{Floor: 3, Join: cluster.JoinApproved, Paused: "yes"}, ""},
		{cluster.Policy{Floor: 1}, "setting=floor cluster=1 configuration=3"},
		{cluster.Policy{Floor: 1}, ""},
		{cluster.Policy{}, ""},
		{cluster.Policy{Floor: 1}, "setting=floor"},
		{cluster.Policy{TargetVoters: 3}, "setting=target-voters"},
		{cluster.Policy{Join: cluster.JoinOpen}, "setting=join"},
	} {
		var out strings.Builder
		o.CheckPolicy(slog.New(slog.NewTextHandler(&out, nil)), &configured, &step.stored)
		if got := out.String(); !strings.Contains(got, step.want) || (got == "") != (step.want == "") {
			t.Errorf("step %d: got %q, want %q", i, got, step.want)
		}
	}
}
