package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// changing lists the commands that change a cluster, a data directory or a file, and then end.
var changing = []string{
	"put", "del", "txn", "compact", "alarm disarm", "lease grant", "lease revoke", "quota set", "quota delete",
	"auth enable", "auth disable",
	"user add", "user delete", "user passwd", "user grant-role", "user revoke-role",
	"role add", "role delete", "role grant-permission", "role revoke-permission",
	"approve", "leave", "pause", "policy set", "promote", "remove", "resume", "transfer",
	"cert client", "cert renew", "cert retire", "cert revoke", "cert rotate",
	"token add", "token create", "token revoke", "token witness",
	"backup dismiss", "backup export", "backup hold", "backup keygen", "backup now", "backup off", "backup release",
	"backup set", "backup start-empty", "backup undo",
	"migrate", "migrate abort", "migrate back", "migrate finish",
	"abandon-genesis", "export-etcd", "recover force-new", "recover quorum", "recover rejoin", "restore",
	"snapshot convert", "snapshot restore", "snapshot save",
}

// declareChanges makes cmd report whether it has changed something, if it is one of the commands that can.
func declareChanges(cmd *cobra.Command) {
	if slices.Contains(changing, strings.TrimPrefix(cmd.CommandPath(), "muster ")) {
		cmdline.Changes(cmd.Flags())
	}
}
