package diagnose

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/generated"
	"github.com/musterhq/muster/internal/testkit/messages"
	"github.com/musterhq/muster/internal/wording"
)

var rewrite = flag.Bool("rewrite", false, "write the lists of docs/reference/why.md")

const page = "../../docs/reference/why.md"

// sections maps each source file to its heading in docs/reference/why.md.
var sections = map[string]string{
	"table_founding.go":     "Before there is a cluster",
	"table_empty.go":        "No empty cluster beside its backups",
	"table_joining.go":      "Joining",
	"table_members.go":      "Members: who votes, who leaves",
	"table_planned.go":      "Planned changes",
	"table_refused.go":      "Refused changes",
	"table_witness.go":      "Witnesses, read replicas, and two members",
	"table_regions.go":      "A second region",
	"table_copies.go":       "Too few copies",
	"table_network.go":      "No leader, and connections between members",
	"table_restore.go":      "Restored nodes and different histories",
	"table_settings.go":     "Settings that differ",
	"table_alarms.go":       "Alarms",
	"table_descriptors.go":  "File descriptors",
	"table_requests.go":     "Requests that wait",
	"table_serving.go":      "A member that can't serve",
	"table_quotas.go":       "Quotas for prefixes",
	"table_audit.go":        "The audit log",
	"table_backup.go":       "Backups",
	"table_migration.go":    "Migration",
	"table_connections.go":  "Refused connections",
	"table_certificates.go": "Client certificates",
	"table_disk.go":         "Snapshots and the disk",
	"table_machine.go":      "The state machine",
	"table_damage.go":       "Damaged files",
	"table_doubt.go":        "A log that may lack its end",
	"table_check.go":        "Findings of a check",
	"table_stopped.go":      "The node has stopped",
}

// usualCases selects, for a reason code, the messages that docs/reference/why.md shows. By default, the page shows only
// the code's first message. List a code here if that message describes a rare situation, or if the code has several
// meanings.
var usualCases = map[string][]string{
	reasoncode.AlarmNoSpace:        {"AlarmNoSpaceQuota", "AlarmNoSpaceDisk", "AlarmNoSpaceOver"},
	reasoncode.BackupFailing:       {"BackupFailing"},
	reasoncode.BackupOverdue:       {"BackupFullOverdue", "BackupChangesOverdue"},
	reasoncode.ConflictTwoClusters: {"ConflictTwoClusters", "ConflictTwoClustersMember"},
	reasoncode.DiskFull:            {"DiskFull", "DiskFullStopped"},
	reasoncode.NoLeader:            {"NoLeaderStuck"},
	reasoncode.RolledBack:          {"RolledBack", "RolledBackStopped"},
	"member_needed":                {"NeededForQuorum", "NeededForCopies", "NeededForData"},
	reasoncode.VoterStalled:        {"VoterStalledSlow"},
	reasoncode.WouldLoseQuorum:     {"WouldLoseQuorum", "WouldLoseQuorumRemove"},
}

// usualFixes names the advice that the page shows for a message whose way out depends on the cause of a refusal.
var usualFixes = map[string]wire.RefusalCode{
	"OldGeneration":     wire.RefusedOldGeneration,
	"RolledBackStopped": wire.RefusedRolledBack,
}

func readMessages(t *testing.T) []messages.Message {
	t.Helper()
	all, err := messages.Read("../..", wording.Serve)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// TestDocs: docs/reference/why.md lists every code of this package, with its usual cases.
func TestDocs(t *testing.T) {
	have, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	want := string(have)
	byFile := map[string][]messages.Message{}
	for _, m := range shownMessages(t) {
		byFile[m.File] = append(byFile[m.File], m)
	}
	for file, section := range byFile {
		begin := strings.Index(want, "\n## "+sections[file]+"\n")
		if begin < 0 {
			t.Fatalf("%s has no heading %q for %s", page, sections[file], file)
		}
		old, _, _ := strings.Cut(want[begin+1:], "\n## ")
		introduction, _, _ := strings.Cut(old, "\n- `")
		want = strings.Replace(want, old, introduction+"\n"+markdown(section), 1)
	}
	switch {
	case want == string(have):
	case *rewrite:
		err = os.WriteFile(page, []byte(want), 0o644)
	default:
		t.Errorf("%s differs from the table: run go test ./internal/diagnose -rewrite", page)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// shownMessages returns the messages that the page shows, at least one for each code.
func shownMessages(t *testing.T) []messages.Message {
	t.Helper()
	var shown []messages.Message
	count := map[string]int{}
	for _, m := range readMessages(t) {
		names, chosen := usualCases[m.Code]
		if slices.Contains(names, m.Name) || !chosen && m.Code != "" && count[m.Code] == 0 {
			shown = append(shown, m)
			count[m.Code]++
		}
	}
	for code, names := range usualCases {
		if count[code] != len(names) {
			t.Fatalf("%v are not all messages with the code %s", names, code)
		}
	}
	return shown
}

// markdown returns a list with one item for each code, and the code's texts in it.
func markdown(section []messages.Message) string {
	var b strings.Builder
	for i, m := range section {
		text := fact.ReplaceAllStringFunc(description(m), italic)
		if i > 0 && m.Code == section[i-1].Code {
			b.WriteString(generated.Wrap("  - or: ", "    ", text))
			continue
		}
		severity, _ := reasoncode.Severity(m.Code)
		b.WriteString(generated.Wrap("- ", "  ", fmt.Sprintf("`%s` (%s): %s", m.Code, severity, text)))
	}
	return b.String()
}

// description returns the template that the page shows for m. That is its text, or its way out if the text only quotes
// an error. Other ways out are left to `muster why`, which chooses the one that is safe in the cluster's situation.
func description(m messages.Message) string {
	if m.Text != noTLS && m.Text != stopped {
		return m.Text
	}
	if refusal, ok := usualFixes[m.Name]; ok {
		return wording.Serve.Expand(fixes[refusal])
	}
	return m.WayOut
}

var fact = regexp.MustCompile(`\{[^}]+\}`)

// italic returns {name} as *name*, and {name:noun} as *name* nouns.
func italic(fact string) string {
	name, noun, _ := strings.Cut(strings.Trim(fact, "{}"), ":")
	if noun == "" || name == noun+"s" {
		return "*" + name + "*"
	}
	return "*" + name + "* " + noun + "s"
}

// TestParameters: the parameters of each message are named after its placeholders, and are in
// the same order. The compiler checks the calls against the parameters, but can't read the text.
func TestParameters(t *testing.T) {
	all := readMessages(t)
	if len(all) < 200 {
		t.Fatalf("found only %d messages", len(all))
	}
	for _, m := range all {
		template := m.WayOut
		if !m.IsAdvice {
			first := firstMessage[m.Code]
			template = cmp.Or(m.Text, first.Text) + cmp.Or(m.WayOut, wording.Serve.Expand(first.WayOut))
		}
		var want []string
		for _, placeholder := range fact.FindAllString(template, -1) {
			name, _, _ := strings.Cut(placeholder, ":")
			name = strings.NewReplacer("{", "", "}", "", " ", "", "-", "", "error", "err").Replace(name)
			if !slices.Contains(want, name) {
				want = append(want, name)
			}
		}
		if strings.HasPrefix(m.Name, "Refused") && len(want) > 0 {
			m.Params = []string{"name"} // supplied by Fix
		}
		if !slices.EqualFunc(m.Params, want, strings.EqualFold) {
			t.Errorf("%s has the parameters %v, but the placeholders %v", m.Name, m.Params, want)
		}
	}
}

func TestMessagesAreFilledIn(t *testing.T) {
	for _, c := range []struct{ got, want Reason }{
		{ // a message without a way out of its own, and a list
			PeerUnreachableAll("n3 at c", []string{"n1", "n2"}, 90*time.Second, "timeout"),
			Reason{
				Code:   "peer_unreachable",
				Text:   "n3 at c can't be reached by n1 and n2 for 1m30s: timeout",
				WayOut: "start it if it is down, or resume it if it is frozen; otherwise repair the network to it",
			},
		},
		{ // a placeholder that appears twice, and a number with a noun
			KeptForFloor("n3", 1, 3),
			Reason{
				Code:   "kept_for_floor",
				Text:   "n3 is a voter although 1 are enough, because the policy keeps at least 3 voters",
				WayOut: "to have fewer voters, call Node.SetPolicy or run `muster policy set floor=1`",
			},
		},
		{ // a value is quoted only in a command, and is not searched for placeholders
			AnnouncedLearner("a {b}", "a {b}"),
			Reason{
				Code:   "announced_learner",
				Text:   "a {b} stays a learner: it was announced as one, and nobody has promoted it yet",
				WayOut: "call Node.Promote or run `muster promote 'a {b}'`",
			},
		},
		{ // a setting is named for this program, and a value is not searched for settings
			DiscoveryFoundNothing("file:{--seeds} --seeds Config.Seeds"),
			Reason{
				Code:   "discovery_found_nothing",
				Text:   "the discovery source file:{--seeds} --seeds Config.Seeds has found no other node yet",
				WayOut: "start the other nodes, or correct the settings of Config.Discovery; this node keeps looking",
			},
		},
	} {
		if c.got.Severity = ""; c.got != c.want {
			t.Errorf("got %+v, want %+v", c.got, c.want)
		}
	}
}

// Nodes quote each other's texts in refusals, and the other node may run in another program.
func TestTextsNameNoSetting(t *testing.T) {
	for _, m := range readMessages(t) {
		if regexp.MustCompile("--|Config\\.|MUSTER_|`muster ").MatchString(m.Text) {
			t.Errorf("the text of %s names a setting or a command: %s", m.Name, m.Text)
		}
	}
}

// TestIsConflict: a reason is a conflict if its code says so.
func TestIsConflict(t *testing.T) {
	for code := range firstMessage {
		if got := IsConflict(Reason{Code: code}); got != strings.HasPrefix(code, "conflict_") {
			t.Errorf("IsConflict(%s) = %v", code, got)
		}
	}
}

// A code that is missing from the table would count as critical, and stop every rolling restart.
func TestEveryCodeHasASeverity(t *testing.T) {
	for code := range firstMessage {
		if _, known := reasoncode.Severity(code); !known {
			t.Errorf("add %s to internal/reasoncode/severity.go", code)
		}
	}
}
