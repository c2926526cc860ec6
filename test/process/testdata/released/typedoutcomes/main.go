// Typedoutcomes is a program that uses what package typed has stored since 0.4.0: the exact encoding, error values,
// reports of failed commands, and state hashes.
//
//	typedoutcomes write DIR      submits commands, takes a snapshot, and submits more commands
//	typedoutcomes read DIR       opens the data directory
//	typedoutcomes older DIR      opens it with a lower AppVersion, which needs the report of the unknown command
//	typedoutcomes changed DIR    opens it with another Apply, which the saved state hash must reveal
//
// It prints the state. Except for write, it also repeats two rejected commands, and prints their stored errors.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/typed"
)

var mode, dir = os.Args[1], os.Args[2]

type list struct {
	Words []string
	Raw   []json.RawMessage // a nil for each word, which JSON would change to "null"
}

// duplicateError has the length of the list at the time of the rejection, so a repeated Apply would change it.
type duplicateError struct{ Length int }

func (*duplicateError) Error() string { return "duplicate word" }

func (l *list) apply(word string, _ typed.Info) (int, error) {
	switch {
	case word == "unknown":
		return 0, typed.ErrUnknownCommand
	case len(l.Words) > 0 && word == l.Words[len(l.Words)-1]:
		return 0, &duplicateError{len(l.Words)}
	case word == "last" && mode == "changed":
		word = "changed"
	}
	l.Words, l.Raw = append(l.Words, word), append(l.Raw, nil)
	return len(l.Words), nil
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cfg := muster.Config{Name: "typed", DataDir: dir, Single: true, PeerListen: "127.0.0.1:0", AppVersion: 2}
	if mode == "older" {
		cfg.AppVersion = 1
	}
	const century = 100 * 365 * 24 * time.Hour // the keys must not expire while the files are in the repository
	replica := must(typed.Start(ctx, cfg, (*list).apply, &typed.Options{KeyWindow: century}))
	reject := func(word string) int {
		_, err := replica.SubmitOnce(ctx, word, word)
		duplicate, ok := errors.AsType[*duplicateError](err)
		if !ok {
			log.Fatalf("%q has the error %v", word, err)
		}
		return duplicate.Length
	}
	const inSnapshot, inLog = "snapshot", "log"
	if mode == "write" {
		must(replica.Submit(ctx, inSnapshot))
		reject(inSnapshot)
		must(replica.Node().Backup(ctx, io.Discard)) // takes a snapshot
		must(replica.Submit(ctx, inLog))
		reject(inLog)
		if _, err := replica.Submit(ctx, "unknown"); !errors.Is(err, typed.ErrUnknownCommand) {
			log.Fatalf("the unknown command has the error %v", err)
		}
		must(replica.Submit(ctx, "last"))
	}
	must(0, replica.Read(ctx, func(l *list) {
		var raw []string // fmt would print a nil RawMessage as "null"
		for _, message := range l.Raw {
			raw = append(raw, string(message))
		}
		fmt.Printf("%q %q\n", l.Words, raw)
	}))
	if mode != "write" {
		fmt.Println(reject(inSnapshot), reject(inLog), replica.Node().Status().Features.Has("muster/typed-format-2"))
	}
	must(0, replica.Node().Stop(ctx))
}
