// Typedmember is a member of a cluster that uses package typed.
//
//	typedmember DIR HTTP PEER SEEDS
//
// GET /WORD counts the word, with the query as its idempotency key. GET /backup takes a snapshot.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/musterhq/muster"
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

func main() {
	cfg := muster.Config{
		Name:       filepath.Base(os.Args[1]),
		DataDir:    os.Args[1],
		PeerListen: os.Args[3],
		Seeds:      strings.Split(os.Args[4], ","),
		AppVersion: 1,
		Logger:     slog.Default(),
	}
	replica, err := typed.Start(context.Background(), cfg, (*counts).apply, nil)
	if err != nil {
		log.Fatal(err)
	}
	http.HandleFunc("/{word}", func(w http.ResponseWriter, r *http.Request) {
		result, err := replica.SubmitOnce(r.Context(), r.URL.RawQuery, r.PathValue("word"))
		fmt.Fprint(w, result, err)
	})
	http.HandleFunc("/backup", func(w http.ResponseWriter, r *http.Request) {
		_, err := replica.Node().Backup(r.Context(), io.Discard)
		fmt.Fprint(w, err)
	})
	log.Fatal(http.ListenAndServe(os.Args[2], nil))
}
