// Package filekind recognizes the files and directories that muster writes. A command that is given the wrong kind of
// input uses it to tell the user what the input is, and which command reads it.
//
// The package looks only at names, first bytes and small records, so it doesn't know whether the input is intact.
package filekind

import (
	"bytes"
	"cmp"
	"strings"

	"github.com/musterhq/muster/internal/wording"
)

// Kind is a format of a file or a directory.
type Kind int

// These are the kinds of files and directories that the package recognizes.
const (
	Unknown        Kind = iota
	Snapshot            // in etcd's format
	NativeSnapshot      // with the tables of the store
	LibraryBackup       // from Node.Backup
	BackupFile          // a file of a series
	MemberFile          // a file of a data directory
	Packed              // as `muster snapshot save` compresses a snapshot
	Tar
	BackupKey
	Token
	Series
	Target
	DataDir
	LibraryDir // the data directory of a program with its own state machine
	EtcdDir
)

// HeadLen is the number of bytes that [Of] needs.
const HeadLen = 262

const (
	readsSnapshot = "`muster snapshot status PATH` checks it, and `muster restore PATH` restores it"
	readsBackups  = "`muster backup list --from PATH` lists the backups, and `muster restore --from PATH` restores them"
	printsTyped   = "; if the program uses package typed, `muster snapshot print PATH` shows the state"
)

// kinds describes each Kind. The field reader names the command that reads it, with PATH in place of the input's path.
var kinds = [...]struct {
	name, reader string
	offset       int      // of the magic bytes
	magic        []string // a file has one of these
}{
	Snapshot: {
		name:   "a snapshot file in etcd's format",
		reader: readsSnapshot,
		offset: 16,
		magic:  []string{"\xed\xda\x0c\xed", "\xed\x0c\xda\xed"},
	},
	NativeSnapshot: { // it begins with MUSTBAK1, like a LibraryBackup
		name:   "a native snapshot file of muster 0.1.0 or later",
		reader: readsSnapshot,
		offset: 16,
		magic:  []string{`{"version":1,"applied":`},
	},
	LibraryBackup: {
		name:   "a backup from the library's Node.Backup",
		reader: readsSnapshot + ", as does muster.RestoreFrom" + printsTyped,
		magic:  []string{"MUSTBAK1MUSTSNP"},
	},
	BackupFile: {
		name:   "one file of a series of backups",
		reader: "`muster restore --from FOLDER` reads it, where FOLDER has the whole series",
		magic:  []string{"MUSTERBK", "format: 1\nid: ", "format: 2\nid: "},
	},
	MemberFile: {
		name:   "one file of a muster member's data directory",
		reader: "`muster recover inspect --data-dir DIR` reads the whole directory",
		magic: []string{
			"muster.log\r\n", "MUSTSNP", "mustmem", "musttyped", "musthcs", `{"format":1,"crc32c":`, `{"format":2,"crc32c":`,
			"This is not a database. It shows that this data directory",
		},
	},
	Packed: {
		name:   "compressed with gzip, zstd or zip",
		reader: "if it holds a snapshot, `muster restore PATH` restores it; otherwise decompress it first",
		magic:  []string{"\x1f\x8b", "\x28\xb5\x2f\xfd", "PK\x03\x04"},
	},
	Tar: {
		name:   "a tar archive",
		reader: "if it holds a snapshot, `muster restore PATH` restores it; otherwise unpack it first",
		offset: 257,
		magic:  []string{"ustar"},
	},
	BackupKey: {
		name:   "a private key for encrypted backups",
		reader: "`muster restore --from TARGET --identity PATH` uses it",
		magic:  []string{"AGE-SECRET-KEY-", "# created: 2"},
	},
	Token: {
		name:   "a cluster token",
		reader: "`muster serve --token-file PATH` uses it",
		magic:  []string{"muster1-"},
	},
	Series: {name: "a series of backups", reader: readsBackups},
	Target: {name: "a target with backups", reader: readsBackups},
	DataDir: {
		name:   "the data directory of a muster member",
		reader: "once the member is stopped, `muster snapshot save FILE --data-dir PATH` saves its data for `muster restore FILE`",
	},
	LibraryDir: {
		name: "the data directory of a program that embeds the library",
		reader: "only that program can apply its log, and save its data with Node.Backup or muster.OpenRemains; " +
			"`muster recover quorum --data-dir PATH` re-forms its cluster" + printsTyped,
	},
	EtcdDir: {name: "the data directory of etcd", reader: "once etcd is stopped, `muster restore PATH` imports it"},
}

// Of returns the kind of a file whose first [HeadLen] bytes are head.
func Of(head []byte) Kind {
	for kind, k := range kinds {
		for _, magic := range k.magic {
			if len(head) > k.offset && bytes.HasPrefix(head[k.offset:], []byte(magic)) {
				return Kind(kind)
			}
		}
	}
	return Unknown
}

// Describe returns a phrase that completes "it is ...": the kind's name, and the command that reads such a file. path
// may be empty. For Unknown, Describe returns "".
func (k Kind) Describe(path string) string {
	if k == Unknown {
		return ""
	}
	return kinds[k].name + "; " + strings.ReplaceAll(kinds[k].reader, "PATH", wording.ShellQuote(cmp.Or(path, "FILE")))
}

// Error reports that an input is the wrong kind of file or directory. Its text replaces that of the wrapped error.
type Error struct {
	Input       string // a path, or words such as "the input"
	Description string // see [Kind.Describe]
	Err         error  // of the reader
}

// Error implements error.
func (e *Error) Error() string { return e.Input + " is " + e.Description }

// Unwrap returns e.Err.
func (e *Error) Unwrap() error { return e.Err }
