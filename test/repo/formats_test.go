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
type format struct{ name, version, release, pkg, constant, note string }

// formats lists all versions that muster reads.
var formats = []format{
	{"`identity`, `state` and `peers`", "1", "0.1.0", "internal/storage/datadir", "", ""},
	{"`state`", "2", "0.3.0", "internal/storage/datadir", "", ""},
	{"`state`", "3", "0.7.0", "internal/storage/datadir", "maxFormat",
		"from a restore with the old cluster's policy until the node is a member"},
	{"`repairs`", "1", "0.3.0", "internal/storage/datadir", "", ""},
	{"`state-hashes`", "1", "0.4.0", "internal/node/statehash", "", ""},
	{"`state-hashes`", "2", "0.5.0", "internal/node/statehash", "", ""},
	{"`lag`", "1", "0.5.0", "internal/node/member", "", ""},
	{"`differs`", "1", "0.7.0", "internal/storage/datadir", "", ""},
	{"`keeps-format-1`", "1", "0.6.0", "server", "",
		"empty; selects store format 1"},
	{"`requires-client-certs`", "1", "0.7.0", "server", "",
		"the member starts with `--tls-ca` alone"},
	{"`disk-alarm`", "1", "0.7.0", "server/internal/service/space", "",
		"empty; the member has raised NOSPACE because of its disk"},
	{"`program`", "1", "0.6.0", "internal/storage/filekind", "",
		"names the directory's program"},
	{"`keyring`, trust record, cluster token", "1", "0.3.0", "internal/network/trust", "TokenPrefix",
		"the trust record is part of the membership"},
	{"witness token", "1", "0.5.0", "internal/network/trust", "", ""},
	{"`etcd-member.json`", "1", "0.3.0", "server/internal/etcd/takeover", "", ""},
	{"`member/muster.json`, stub `member/snap/db`", "1", "0.4.0", "server/internal/etcd/takeover", "", ""},
	{"`member/snap/muster-restore.db` and `.json`", "1", "0.6.0", "server/internal/etcd/takeover", "", ""},
	{"Raft log", "1", "0.1.0", "internal/storage/raftlog", "version", ""},
	{"`log/.summary`", "1", "0.4.0", "internal/storage/raftlog", "summaryVersion", ""},
	{"state of `kv`", "1", "0.1.0", "internal/kv/engine", "oldFormat", ""},
	{"state of `kv`", "2", "0.1.0", "internal/kv/engine", "stateFormat", "leases, users and alarms"},
	{"state of `kv`", "3", "0.1.0", "internal/kv/engine", "unfinishedFormat",
		"as 2, while a large write is applied in several batches"},
	{"events of `kv`", "1", "0.1.0", "internal/kv/mvcc", "eventFormat", ""},
	{"index of `kv`", "1", "0.3.0", "internal/kv/engine", "", ""},
	{"blob files of `kv`", "1", "0.5.0", "internal/kv/engine", "", "Pebble's; written with store format 2"},
	{"compressed commands of `kv`", "1", "0.5.0", "internal/kv", "", "puts and transactions of 1 KiB or more"},
	{"journal of `kv`", "1", "0.3.0", "internal/kv/engine", "format", "only after backups were set"},
	{"founding record and jump command of `kv`", "1", "0.7.0", "internal/kv/engine", "",
		"whether the revision must jump, and whether the initial retention applies"},
	{"journal commands, time stamps of commands", "1", "0.3.0", "internal/kv", "", ""},
	{"commands and records of quotas", "1", "0.4.0", "internal/kv/mvcc", "",
		"also a part of journal entries, and the bucket `musterQuotas` of a snapshot file"},
	{"snapshot", "1", "0.1.0", "internal/storage/snapshot", "manifestVersion", ""},
	{"snapshot file", "1", "0.1.0", "internal/kv/snapshotv1", "version", "of `muster snapshot save --format native`"},
	{"snapshot file", "2", "0.5.0", "internal/kv/snapshotv1", "blobVersion", "as 1, with blob files"},
	{"snapshot file", "3.6.0", "0.2.0", "internal/kv/etcdsnap", "storageVersion",
		"the default format: etcd's, with its storage version"},
	{"note in a snapshot file", "1", "0.7.0", "internal/kv/etcdsnap", "",
		"the doubt, the safeguards and the state of backups; etcd ignores it"},
	{"file of `Node.Backup`", "1", "0.3.0", "internal/storage/snapshot", "savedVersion", ""},
	{"backups on a target", "1", "0.3.0", "server/internal/backup/archive", "formatVersion", ""},
	{"backups on a target", "2", "0.4.0", "server/internal/backup/archive", "quotaVersion", "only files with quotas"},
	{"merged files on a target", "1", "0.4.0", "server/internal/backup/archive", "", ""},
	{"catalog on a target", "1", "0.4.0", "server/internal/backup/archive", "catalogVersion", ""},
	{"safeguards on a target", "1", "0.7.0", "server/internal/backup/archive", "safeguardsVersion", ""},
	{"origin and order on a target", "1", "0.7.0", "server/internal/backup/archive", "originVersion", ""},
	{"snapshot of `statemachine.InMemory`", "1", "0.1.0", "statemachine", "memoryMagic", ""},
	{"commands and snapshots of `typed`", "1", "0.3.0", "typed", "format1", ""},
	{"commands and snapshots of `typed`", "2", "0.4.0", "typed", "format2",
		"an exact encoding instead of JSON"},
	{"extension in snapshots of `typed`", "1", "0.7.0", "typed", "", "key windows and item fields"},
	{"reports and error values of `typed`", "1", "0.4.0", "typed", "", ""},
	{"file of `mustertest.Cluster.SaveLog`", "1", "0.5.0", "mustertest", "logFormat", ""},
	{"commands of `hashicorp`", "1", "0.4.0", "hashicorp", "commandMagic", ""},
	{"snapshots of `hashicorp`", "1", "0.4.0", "hashicorp", "checkpointMagic", ""},
	{"preamble of a shared port", "1", "0.3.0", "sharedport", "version", ""},
	{"commands and state of a migration", "1", "0.2.0", "internal/kv", "", ""},
	{"commands and state of a migration", "2", "0.3.0", "server/internal/service/migration", "",
		"the deadline of a finish, and the state after the switch"},
	{"commands and state of a migration", "3", "0.3.0", "server/internal/service/migration", "",
		"encrypted credentials, and the file `migration-keys`"},
	{"genesis record", "1", "0.1.0", "internal/network/wire", "GenesisProtocol", ""},
	{"protocol between members", "3", "0.3.0", "internal/network/wire", "MaxProtocol", ""},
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
	table := generated.Header("format", "version", "release", "note")
	for _, f := range formats {
		source := strings.TrimSuffix(f.pkg+"."+f.constant, ".")
		if value := all[source].value; f.constant != "" && versionValue.FindString(value) != f.version {
			t.Errorf("%s is %q, but formats has version %s for it; a new version needs a new row", source, value, f.version)
		}
		delete(all, source)
		table += generated.Row("["+f.name+"](../../"+f.pkg+")", f.version, f.release, f.note)
	}
	for name, c := range all {
		if versionName.MatchString(name) && c.kind != token.STRING && !slices.Contains(notFormats, name) {
			t.Errorf("add %s to formats, or to notFormats", name)
		}
	}
	generated.Block(t, formatsPage, "formats", table)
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
