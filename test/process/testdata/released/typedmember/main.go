// Typedmember is a member of a cluster that uses package typed.
//
//	typedmember DIR HTTP PEER SEEDS
//
// A member whose address is not among the seeds is a read replica.
//
//	GET /WORD       counts the word, with the query as its idempotency key
//	GET /json       counts the word "json" with a command in format 1, as muster 0.3.0 has submitted it
//	GET /backup     takes a snapshot, and prints its format
//	GET /hash       prints the hash of the state
//	GET /features   prints the required features
package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"log"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

type counts struct {
	Words map[string]int
	Raw   []json.RawMessage
}

type badWord struct{ Word string }

func (e *badWord) Error() string { return e.Word + " word" }

func (c *counts) apply(word string, _ typed.Info) ([]int, error) {
	switch word {
	case "bad":
		return nil, &badWord{word}
	case "raw":
		c.Raw = append(c.Raw, nil) // JSON changes this value
	}
	c.Words[word]++
	return []int{c.Words[word]}, nil
}

// jsonCommand returns a log entry in format 1; see typed/format.go. Its session and number are fixed, so that a
// repeated request is applied once.
func jsonCommand() []byte {
	const format, kind, program, version, retryAfter, session, slot, number = 1, 1, 1, 0, 0, 1, 0, 1
	b := binary.BigEndian.AppendUint64([]byte{format, kind, program, version}, uint64(time.Now().UnixNano()))
	b = binary.BigEndian.AppendUint64(append(b, retryAfter), session)
	b = append(append(b, slot, number), `"json"`...)
	return append(binary.BigEndian.AppendUint32(nil, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli))), b...)
}

func main() {
	cfg := muster.Config{
		Name:       filepath.Base(os.Args[1]),
		DataDir:    os.Args[1],
		PeerListen: os.Args[3],
		Seeds:      strings.Split(os.Args[4], ","),
		AppVersion: 1,
		Logger:     slog.Default(),
	}
	if !slices.Contains(cfg.Seeds, cfg.PeerListen) {
		cfg.Role = cluster.ReadReplica
	}
	replica, err := typed.Start(context.Background(), cfg, (*counts).apply, nil)
	if err != nil {
		log.Fatal(err)
	}
	http.HandleFunc("/{word}", func(w http.ResponseWriter, r *http.Request) {
		result, err := replica.SubmitOnce(r.Context(), r.URL.RawQuery, r.PathValue("word"))
		fmt.Fprint(w, result, err)
	})
	http.HandleFunc("/json", func(w http.ResponseWriter, r *http.Request) {
		_, err := replica.Node().Propose(r.Context(), jsonCommand())
		fmt.Fprint(w, err)
	})
	http.HandleFunc("/backup", func(w http.ResponseWriter, r *http.Request) {
		var file bytes.Buffer
		_, err := replica.Node().Backup(r.Context(), &file)
		_, rest, _ := bytes.Cut(file.Bytes(), []byte("musttyped"))
		fmt.Fprintf(w, "format %d %v", rest[:min(1, len(rest))], err)
	})
	http.HandleFunc("/hash", func(w http.ResponseWriter, r *http.Request) {
		if err := replica.Read(r.Context(), func(*counts) {}); err != nil {
			fmt.Fprint(w, err)
			return
		}
		sum, err := replica.Machine().(statemachine.Hasher).Hash() // the test submits nothing meanwhile
		fmt.Fprint(w, sum, err)
	})
	http.HandleFunc("/features", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, replica.Node().Status().Features)
	})
	log.Fatal(http.ListenAndServe(os.Args[2], nil))
}
