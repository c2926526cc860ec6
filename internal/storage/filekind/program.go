package filekind

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// Program says which kind of program has written a data directory: the server, or a program that embeds the library.
// It tells which commands the directory's state machine understands.
type Program string

// The values of [Program].
const (
	UnknownProgram Program = ""        // the directory has no data, or a kv.Store without a record
	ServerProgram  Program = "server"  // the muster command, or package server
	LibraryProgram Program = "library" // a program with any state machine but kv.Store
	StoreProgram   Program = "github.com/musterhq/muster/kv.Store"
)

// IsLibrary reports whether p is known to embed the library without the server.
func (p Program) IsLibrary() bool { return p != UnknownProgram && p != ServerProgram }

// IsForeign reports whether the state machine of p is known not to be a kv.Store.
func (p Program) IsForeign() bool { return p.IsLibrary() && p != StoreProgram }

// HelloName returns the text by which a node names its program to peers. Nodes with different texts must not be in one
// cluster. The text is empty for a node that may join any cluster: a witness, or a program with a kv.Store.
func (p Program) HelloName() string {
	switch {
	case p.IsForeign():
		return "other"
	case p == ServerProgram:
		return "server"
	}
	return ""
}

// ProgramFile is the name of the file in which a data directory records its [Program].
const ProgramFile = "program"

// Record returns the content of [ProgramFile] for p: a line with p, and a line with its checksum.
func (p Program) Record() []byte {
	return fmt.Appendf(nil, "%s\n%08x\n", p, crc32.ChecksumIEEE([]byte(p)))
}

// ProgramOf returns the program that last ran a node in the data directory dir. It takes no lock and changes nothing.
// If [ProgramFile] is missing or damaged, the other files decide.
func ProgramOf(fs fsys.FS, dir string) Program {
	if dir == "" || !exists(fs, dir, "identity") && !(exists(fs, dir, "state") && exists(fs, dir, "snapshot")) {
		return UnknownProgram // the record may be left from a node that was moved away
	}
	record, recordErr := fsys.ReadFile(fs, filepath.Join(dir, ProgramFile))
	if p, _, _ := strings.Cut(string(record), "\n"); slices.Equal(record, Program(p).Record()) {
		return Program(p)
	}
	snapshots, _ := fs.List(filepath.Join(dir, "snapshot"))
	storeSnapshot := false // a kv.Store saves its files in the directory db
	for _, name := range snapshots {
		data := filepath.Join(dir, "snapshot", name, "data")
		if db, err := fs.Stat(filepath.Join(data, "db")); err == nil && db.IsDir() {
			storeSnapshot = true
		} else if files, _ := fs.List(data); len(files) > 0 && strings.HasPrefix(name, "image-") {
			return LibraryProgram
		}
	}
	if names, _ := fs.List(dir); fsys.IsMissing(recordErr) && slices.ContainsFunc(names, serverFile.MatchString) {
		return ServerProgram
	}
	var state struct {
		Body struct {
			Begun bool             `json:"begun"`
			Role  cluster.NodeRole `json:"node_role"`
		} `json:"body"`
	}
	b, _ := fsys.ReadFile(fs, filepath.Join(dir, "state"))
	stateErr := json.Unmarshal(b, &state) // without it, the snapshots show that the node has data
	hasData := state.Body.Role.StoresData() && (state.Body.Begun || len(snapshots) > 0)
	machine, _ := fs.List(filepath.Join(dir, "machine"))
	machine = slices.DeleteFunc(machine, func(name string) bool { return name == "CURRENT" })
	mayBeWitness := stateErr != nil && len(machine) == 0
	if !hasData || mayBeWitness || slices.ContainsFunc(machine, storeName.MatchString) || storeSnapshot && len(machine) == 0 {
		return UnknownProgram
	}
	return LibraryProgram
}

// serverFile matches the names in a data directory that only the server creates.
var serverFile = regexp.MustCompile(`^(reserve|founded-[0-9a-f]+|etcd-member\.json)$`)

// storeName matches the name of the database of a kv.Store.
var storeName = regexp.MustCompile(`^db-[0-9]{6,}$`)
