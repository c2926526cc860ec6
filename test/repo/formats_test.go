package repo_test

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/clusterversion"
	"github.com/musterhq/muster/internal/testkit/generated"
)

// format is one version of a format. The package pkg writes it. If a constant of that package holds the
// version, the test compares the two.
type format struct{ name, version, release, commit, pkg, constant, note string }

// formats has the history that the constants don't show.
var formats = []format{
	{"`identity`, `state` and `peers`", "1", "0.1.0", "0cab7e0", "internal/storage/datadir", "", ""},
	{"`state`", "2", "0.3.0", "fc3954c", "internal/storage/datadir", "", ""},
	{"`state`", "3", "0.7.0", "f7556adf", "internal/storage/datadir", "maxFormat",
		"from a restore with the old cluster's policy until the node is a member"},
	{"`repairs`", "1", "0.3.0", "68cd938", "internal/storage/datadir", "", ""},
	{"`state-hashes`", "1", "0.4.0", "2010a73d", "internal/node/statehash", "", ""},
	{"`state-hashes`", "2", "0.5.0", "e1105812", "internal/node/statehash", "", ""},
	{"`lag`", "1", "0.5.0", "3b2e1aa2", "internal/node/member", "", ""},
	{"`differs`", "1", "0.7.0", "a0cb564f", "internal/storage/datadir", "", "0.6.0 ignores it"},
	{"`keeps-format-1`", "1", "0.6.0", "70f684fa", "server", "",
		"empty; only 0.6.0 wrote it, for `--store-format=1`; it is still obeyed"},
	{"`requires-client-certs`", "1", "0.7.0", "0bac62f1", "server", "",
		"the member starts with `--tls-ca` alone; 0.6.0 ignores it"},
	{"`disk-alarm`", "1", "0.7.0", "75393cd7", "server/internal/service/space", "",
		"empty; the member has raised NOSPACE because of its disk; 0.6.0 ignores it"},
	{"`program`", "1", "0.6.0", "08ad45ed", "internal/storage/filekind", "",
		"names the directory's program"},
	{"`keyring`, trust record, cluster token", "1", "0.3.0", "26c7091", "internal/network/trust", "TokenPrefix",
		"the trust record is part of the membership"},
	{"witness token", "1", "0.5.0", "0cf13d1d", "internal/network/trust", "", ""},
	{"`etcd-member.json`", "1", "0.3.0", "ea76bbe", "server/internal/etcd/takeover", "", ""},
	{"`member/muster.json`, stub `member/snap/db`", "1", "0.4.0", "bf8b9b8d", "server/internal/etcd/takeover", "", ""},
	{"`member/snap/muster-restore.db` and `.json`", "1", "0.6.0", "6b98cdba", "server/internal/etcd/takeover", "", ""},
	{"Raft log", "1", "0.1.0", "0cab7e0", "internal/storage/raftlog", "version", ""},
	{"`log/.summary`", "1", "0.4.0", "63af4ab0", "internal/storage/raftlog", "summaryVersion", ""},
	{"state of `kv`", "1", "0.1.0", "3472949", "internal/kv/engine", "oldFormat", ""},
	{"state of `kv`", "2", "0.1.0", "b1722f2", "internal/kv/engine", "stateFormat", "leases, users and alarms"},
	{"state of `kv`", "3", "0.1.0", "f27119b", "internal/kv/engine", "unfinishedFormat",
		"as 2, while a large write is applied in several batches"},
	{"events of `kv`", "1", "0.1.0", "a11814f9", "internal/kv/mvcc", "eventFormat", ""},
	{"index of `kv`", "1", "0.3.0", "01880de", "internal/kv/engine", "", ""},
	{"blob files of `kv`", "1", "0.5.0", "188c06d9", "internal/kv/engine", "", "Pebble's; written with store format 2"},
	{"compressed commands of `kv`", "1", "0.5.0", "188c06d9", "internal/kv", "", "puts and transactions of 1 KiB or more"},
	{"journal of `kv`", "1", "0.3.0", "24e8b54", "internal/kv/engine", "format", "only after backups were set"},
	{"founding record and jump command of `kv`", "1", "0.7.0", "c8e87ed2", "internal/kv/engine", "",
		"whether the revision must jump, and whether the initial retention applies"},
	{"journal commands, time stamps of commands", "1", "0.3.0", "24e8b54", "internal/kv", "", ""},
	{"commands and records of quotas", "1", "0.4.0", "99587708", "internal/kv/mvcc", "",
		"also a part of journal entries, and the bucket `musterQuotas` of a snapshot file"},
	{"snapshot", "1", "0.1.0", "2f86c49", "internal/storage/snapshot", "manifestVersion", ""},
	{"snapshot file", "1", "0.1.0", "c6d9fb1", "internal/kv/snapshotv1", "version", "of `muster snapshot save --format native`"},
	{"snapshot file", "2", "0.5.0", "188c06d9", "internal/kv/snapshotv1", "blobVersion", "as 1, with blob files"},
	{"snapshot file", "3.6.0", "0.2.0", "248149f", "internal/kv/etcdsnap", "storageVersion",
		"the default format: etcd's, with its storage version"},
	{"note in a snapshot file", "1", "0.7.0", "2ab191c4", "internal/kv/etcdsnap", "",
		"the doubt, the safeguards and the state of backups; 0.6.0 and etcd ignore it"},
	{"file of `Node.Backup`", "1", "0.3.0", "b2ea93a", "internal/storage/snapshot", "savedVersion", ""},
	{"backups on a target", "1", "0.3.0", "5068ad0", "server/internal/backup/archive", "formatVersion", ""},
	{"backups on a target", "2", "0.4.0", "99587708", "server/internal/backup/archive", "quotaVersion", "only files with quotas"},
	{"merged files on a target", "1", "0.4.0", "64251af0", "server/internal/backup/archive", "", ""},
	{"catalog on a target", "1", "0.4.0", "64251af0", "server/internal/backup/archive", "catalogVersion", ""},
	{"safeguards on a target", "1", "0.7.0", "ca19f8bf", "server/internal/backup/archive", "safeguardsVersion",
		"0.6.0 ignores them"},
	{"origin and order on a target", "1", "0.7.0", "5b721962", "server/internal/backup/archive", "originVersion",
		"0.6.0 ignores them"},
	{"snapshot of `statemachine.InMemory`", "1", "0.1.0", "757751c9", "statemachine", "memoryMagic", ""},
	{"commands and snapshots of `typed`", "1", "0.3.0", "37e417d", "typed", "format1", ""},
	{"commands and snapshots of `typed`", "2", "0.4.0", "c5366b17", "typed", "format2",
		"an exact encoding instead of JSON"},
	{"extension in snapshots of `typed`", "1", "0.7.0", "93070afd", "typed", "", "key windows and item fields; 0.6.0 skips it"},
	{"reports and error values of `typed`", "1", "0.4.0", "c5366b17", "typed", "", ""},
	{"file of `mustertest.Cluster.SaveLog`", "1", "0.5.0", "1bba9a87", "mustertest", "logFormat", ""},
	{"commands of `hashicorp`", "1", "0.4.0", "c3811e7b", "hashicorp", "commandMagic", ""},
	{"snapshots of `hashicorp`", "1", "0.4.0", "c3811e7b", "hashicorp", "checkpointMagic", ""},
	{"preamble of a shared port", "1", "0.3.0", "be0e513", "sharedport", "version", ""},
	{"commands and state of a migration", "1", "0.2.0", "03f25bf", "internal/kv", "", ""},
	{"commands and state of a migration", "2", "0.3.0", "9e691d8", "server/internal/service/migration", "",
		"the deadline of a finish, and the state after the switch"},
	{"commands and state of a migration", "3", "0.3.0", "9727fac", "server/internal/service/migration", "",
		"encrypted credentials, and the file `migration-keys`"},
	{"genesis record", "1", "0.1.0", "7d6c543", "internal/network/wire", "GenesisProtocol", ""},
	{"protocol between members", "3", "0.3.0", "fc3954c, 68cd938", "internal/network/wire", "MaxProtocol", ""},
}

// notFormats are constants that are named like the version of a format, but need no row.
var notFormats = []string{
	"internal/kv/etcdsnap.boltVersion", "internal/network/wire.MinProtocol", "sharedport.statusVersion",
}

// raisedBy says what raises a cluster to each cluster version.
var raisedBy = map[clusterversion.Version]string{
	clusterversion.Baseline:         "nothing: every cluster has it",
	clusterversion.RevisionJump:     "`muster restore` or `server.Restore`, unless they keep the revisions or add a given number",
	clusterversion.BackupAddressing: "backups in separate directories, or in S3 with `s3-path-style` set to false",
}

const formatsPage = "docs/reference/formats.md"

var (
	versionName  = regexp.MustCompile(`(?i)(format|version|protocol)\d*$`)
	versionValue = regexp.MustCompile(`\d[\d.]*`)
)

func TestListOfFormatsIsGenerated(t *testing.T) {
	t.Chdir(root)
	all := constants(t)
	table := generated.Header("format", "version", "release", "source", "note")
	var names []string
	commits := map[string][]string{}
	for _, f := range formats {
		source := strings.TrimSuffix(f.pkg+"."+f.constant, ".")
		if value := all[source].value; f.constant != "" && versionValue.FindString(value) != f.version {
			t.Errorf("%s is %q, but formats has version %s for it; a new version needs a new row", source, value, f.version)
		}
		delete(all, source)
		table += generated.Row(f.name, f.version, f.release, "[`"+source+"`](../../"+f.pkg+")", f.note)
		names, commits[f.name] = append(names, f.name), append(commits[f.name], f.version+": "+f.commit)
	}
	for name, c := range all {
		if versionName.MatchString(name) && c.kind != token.STRING && !slices.Contains(notFormats, name) {
			t.Errorf("add %s to formats, or to notFormats", name)
		}
	}
	generated.Block(t, formatsPage, "formats", table)

	table = generated.Header("format", "version: written since")
	for _, name := range slices.Compact(names) {
		table += generated.Row(name, strings.Join(commits[name], "; "))
	}
	generated.Block(t, "ARCHITECTURE.md", "formats", table)
}

func TestListOfClusterVersionsIsGenerated(t *testing.T) {
	t.Chdir(root)
	table := generated.Header("cluster version", "oldest release", "raised by")
	for v := clusterversion.Baseline; v <= clusterversion.Newest; v++ {
		if raisedBy[v] == "" || v.Release() == "" {
			t.Errorf("cluster version %d needs a row in raisedBy, and a release", v)
		}
		table += generated.Row(strconv.Itoa(int(v)), v.Release(), raisedBy[v])
	}
	generated.Block(t, formatsPage, "cluster-versions", table)
}

// literal is a constant whose value is a literal.
type literal struct {
	kind            token.Token
	typeName, value string
}

// constants returns the constants of all packages whose values are literals, by "package.name".
func constants(t *testing.T) map[string]literal {
	adapter, err := parsePackage("hashicorp")
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]literal{}
	for _, p := range append([]*pkg{adapter}, parseTree(t)...) {
		for _, f := range p.files {
			for _, decl := range f.Decls {
				if d, ok := decl.(*ast.GenDecl); ok && d.Tok == token.CONST {
					addLiterals(all, p.path, d)
				}
			}
		}
	}
	return all
}

func addLiterals(all map[string]literal, pkg string, d *ast.GenDecl) {
	for _, s := range d.Specs {
		spec := s.(*ast.ValueSpec)
		for i, v := range spec.Values {
			if lit, ok := v.(*ast.BasicLit); ok {
				all[pkg+"."+spec.Names[i].Name] = literal{lit.Kind, types.ExprString(spec.Type), strings.Trim(lit.Value, `"`)}
			}
		}
	}
}
