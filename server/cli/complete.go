package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/service/backups"
	"github.com/musterhq/muster/server/internal/service/space"
	"github.com/musterhq/muster/server/internal/service/top"
)

// completionTimeout is how long the shell's completion waits for the cluster.
const completionTimeout = time.Second

// flagValues has the values that the shell offers for a flag, separated by spaces. The key is the flag, or a command
// and its flag. A word in angle brackets stands for the result of [listValues].
var flagValues = map[string]string{
	"--at-hold":                    "<holds>",
	"--output":                     "table json",
	"--write-out":                  "simple json fields protobuf table",
	"backup log --since":           "<holds>",
	"backup log --until":           "<holds>",
	"backup set --s3-sse":          "AES256 aws:kms none",
	"get --consistency":            "l s",
	"get --order":                  "ASCEND DESCEND",
	"get --sort-by":                "KEY VALUE VERSION CREATE MODIFY",
	"plan --if":                    "remove fail recover add add-witness set",
	"put --lease":                  "<leases>",
	"serve --auth-token":           "simple jwt,",
	"serve --auto-compaction-mode": "periodic revision",
	"serve --backup-s3-sse":        "AES256 aws:kms none",
	"serve --cipher-suites":        "<ciphers>",
	"serve --discover":             "dns: srv: file: multicast",
	"serve --log-format":           "text json",
	"serve --log-level":            "debug info warn error",
	"serve --log-outputs":          "stderr stdout <files>",
	"serve --metrics":              "basic extensive",
	"serve --role":                 "<node-roles>",
	"serve --tls-max-version":      "TLS1.2 TLS1.3",
	"serve --tls-min-version":      "TLS1.2 TLS1.3",
	"snapshot convert --format":    "etcd native",
	"snapshot save --format":       "etcd native",
	"snapshot status --write-out":  "simple json fields table",
	"token witness --zone":         "<zones>",
	"top --sort":                   strings.Join(top.Orders(), " "),
}

// argumentValues lists the completions for each command's positional arguments, in the same format as flagValues.
var argumentValues = map[string][]string{
	"backup diff":            {"<holds>", "<holds>"},
	"backup release":         {"<holds>"},
	"cert client":            {"<users>"},
	"cert revoke":            {"<certificates> <files>"},
	"lease keep-alive":       {"<leases>"},
	"lease revoke":           {"<leases>"},
	"lease timetolive":       {"<leases>"},
	"promote":                {"<learners>"},
	"quota delete":           {"<quotas>"},
	"quota set":              {"<quotas>"},
	"remove":                 {"<members>"},
	"role delete":            {"<roles>"},
	"role get":               {"<roles>"},
	"role grant-permission":  {"<roles>", "read write readwrite"},
	"role revoke-permission": {"<roles>"},
	"token revoke":           {"<tokens>"},
	"transfer":               {"<voters>"},
	"user delete":            {"<users>"},
	"user get":               {"<users>"},
	"user grant-role":        {"<users>", "<roles> root"},
	"user passwd":            {"<users>"},
	"user revoke-role":       {"<users>", "<roles> root"},
}

// settingValues is like flagValues, for the settings of the policy.
var settingValues = map[string]string{
	"dead-after": "never", "join-expiry": "never", "remove-after": "never",
	"leader-zones": "<zones>", "voter-zones": "<zones>",
	"join": string(cluster.JoinOpen + " " + cluster.JoinApproved), "target-voters": "1 3 5 7",
}

// addCompletions lets the shell complete the flags and arguments of cmd.
func addCompletions(p *cmdline.Process, cmd *cobra.Command) {
	path := strings.TrimPrefix(cmd.CommandPath(), "muster ")
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if values := cmp.Or(flagValues[path+" --"+f.Name], flagValues["--"+f.Name]); values != "" {
			// This fails only if the flag already has a completion function.
			_ = cmd.RegisterFlagCompletionFunc(f.Name, func(_ *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
				return complete(p, cmd, values, typed)
			})
		}
	})
	if cmd.ValidArgsFunction != nil {
		return
	}
	cmd.ValidArgsFunction = func(_ *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		var values string
		switch setting, _, hasValue := strings.Cut(typed, "="); {
		case path == "policy set" && hasValue:
			values = settingValues[setting]
		case path == "policy set":
			values = strings.Join(cluster.PolicyKeys(), "= ") + "="
		case len(args) < len(argumentValues[path]):
			values = argumentValues[path][len(args)]
		case strings.Contains(cmd.Use, "FILE"), strings.Contains(cmd.Use, "DIR"), strings.Contains(cmd.Use, "COMMAND"):
			values = "<files>"
		}
		return complete(p, cmd, values, typed)
	}
}

// complete returns shell completions for the word being typed. It completes only the part after the last "," or "=".
func complete(p *cmdline.Process, cmd *cobra.Command, values, typed string) (words []string, then cobra.ShellCompDirective) {
	// Offer only names without shell metacharacters: other users choose the names, and the shell may expand them.
	plain := regexp.MustCompile(`^[\pL\pN_./:@+=,-]+$`)
	before := typed[:strings.LastIndexAny(typed, ",=")+1]
	for value := range strings.FieldsSeq(values) {
		for _, word := range listValues(p, cmd, value) {
			if plain.MatchString(word) && strings.HasPrefix(before+word, typed) {
				words = append(words, before+word)
			}
		}
	}
	if !strings.Contains(values, "<files>") {
		then = cobra.ShellCompDirectiveNoFileComp
	}
	if slices.ContainsFunc(words, func(word string) bool { return strings.TrimRight(word, "=:,") != word }) {
		then |= cobra.ShellCompDirectiveNoSpace
	}
	slices.Sort(words)
	return slices.Compact(words), then
}

// listValues expands a word of [flagValues] into shell completions. It ignores errors, and asks for no password.
func listValues(p *cmdline.Process, cmd *cobra.Command, word string) (values []string) {
	switch {
	case word == "<ciphers>":
		for _, suite := range tls.CipherSuites() {
			values = append(values, suite.Name)
		}
	case word == "<node-roles>":
		for _, role := range cluster.NodeRoles() {
			values = append(values, role.String())
		}
	case word[0] != '<':
		return []string{word}
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	c := client.New(flags, p.Network)
	cmd.Flags().Visit(func(f *pflag.Flag) {
		value := f.Value.String()
		if list, ok := f.Value.(pflag.SliceValue); ok {
			value = strings.Join(list.GetSlice(), ",")
		}
		_ = flags.Set(f.Name, value) // fails for the flags that don't concern the connection
	})
	if cmd.Flag("endpoint") == nil || c.Complete(flags, p.Env, nil, io.Discard) != nil {
		return values
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
	defer cancel()
	conn := c.Conn()
	defer conn.Close()
	switch word {
	case "<members>", "<voters>", "<learners>", "<zones>":
		status, _ := c.Status(ctx)
		for _, m := range status.Members {
			if word == "<zones>" {
				values = append(values, m.Zone)
			} else if word == "<members>" || (word == "<voters>") == (m.Role == cluster.Voter) {
				values = append(values, m.Name)
			}
		}
	case "<users>":
		list, _ := pb.NewAuthClient(conn).UserList(ctx, &pb.AuthUserListRequest{})
		return list.GetUsers()
	case "<roles>":
		list, _ := pb.NewAuthClient(conn).RoleList(ctx, &pb.AuthRoleListRequest{})
		return list.GetRoles()
	case "<leases>":
		list, _ := pb.NewLeaseClient(conn).LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
		for _, lease := range list.GetLeases() {
			values = append(values, fmt.Sprintf("%016x", lease.ID))
		}
	case "<quotas>":
		list, _ := space.QuotaClient{Admin: &c.Client}.Quotas(ctx)
		for _, quota := range list.Quotas {
			values = append(values, quota.Text)
		}
	case "<holds>":
		status, _ := backups.Client{Admin: &c.Client}.Status(ctx)
		for _, hold := range status.Holds {
			values = append(values, hold.Name)
		}
	case "<tokens>":
		trust, _ := c.Trust(ctx)
		for _, token := range trust.Tokens {
			values = append(values, token.ID)
		}
	case "<certificates>":
		list, _ := c.Certificates(ctx)
		for _, cert := range list.Certificates {
			values = append(values, cert.Serial)
		}
	}
	return values
}
