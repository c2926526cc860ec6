// Typedremedies is a member of a cluster whose state has a container and a field tagged `json:"-"`.
//
//	typedremedies DIR HTTP PEER SEEDS VERSION
//
// VERSION is "former" for the types that 0.6.0 accepts, "remedied" for the same types with a tag and a Hash method, or
// "renamed" for the remedied types with a renamed field in the container.
//
// GET /add counts, and responds with the count. GET /snapshot takes a snapshot. GET /why responds with Node.Why.
package main

import (
	"container/list"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/typed"
)

type counter[T any] interface{ next() (T, int) }

type (
	count struct{ Count int }
	units struct{ Units int }
)

func (c count) next() (count, int) { return count{c.Count + 1}, c.Count + 1 }
func (u units) next() (units, int) { return units{u.Units + 1}, u.Units + 1 }

// history has all values of a counter, the newest first.
type history[T counter[T]] struct{ values list.List }

func (h *history[T]) add() int {
	var last T
	if h.values.Len() > 0 {
		last = h.values.Front().Value.(T)
	}
	value, n := last.next()
	h.values.PushFront(value)
	return n
}

func (h *history[T]) MarshalJSON() ([]byte, error) {
	var all []any
	for e := h.values.Front(); e != nil; e = e.Next() {
		all = append(all, e.Value)
	}
	return json.Marshal(all)
}

func (h *history[T]) UnmarshalJSON(data []byte) error {
	var all []T
	err := json.Unmarshal(data, &all)
	for _, value := range all {
		h.values.PushBack(value)
	}
	return err
}

type hashed[T counter[T]] struct{ history[T] }

func (h *hashed[T]) Hash() (sum uint64) {
	for e := h.values.Front(); e != nil; e = e.Next() {
		_, n := e.Value.(T).next()
		sum = sum*31 + uint64(n)
	}
	return sum
}

type former struct {
	History history[count]
	Cache   int `json:"-"`
}

type remedied[T counter[T]] struct {
	History hashed[T]
	Cache   int `json:"-" typed:"-"`
}

func serve[S any](add func(*S) int) {
	cfg := muster.Config{
		Name:         filepath.Base(os.Args[1]),
		DataDir:      os.Args[1],
		PeerListen:   os.Args[3],
		Seeds:        strings.Split(os.Args[4], ","),
		HashInterval: 50 * time.Millisecond,
	}
	apply := func(s *S, _ int, _ typed.Info) (int, error) { return add(s), nil }
	replica, err := typed.Start(context.Background(), cfg, apply, nil)
	if err != nil {
		log.Fatal(err)
	}
	http.HandleFunc("/add", func(w http.ResponseWriter, r *http.Request) {
		n, err := replica.SubmitOnce(r.Context(), r.URL.RawQuery, 0)
		fmt.Fprint(w, n, " ", err)
	})
	http.HandleFunc("/snapshot", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, replica.Node().TakeSnapshot(r.Context()))
	})
	http.HandleFunc("/why", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, replica.Node().Why()) })
	log.Fatal(http.ListenAndServe(os.Args[2], nil))
}

func main() {
	switch os.Args[5] {
	case "former":
		serve(func(s *former) int { return s.History.add() })
	case "remedied":
		serve(func(s *remedied[count]) int { return s.History.add() })
	case "renamed":
		serve(func(s *remedied[units]) int { return s.History.add() })
	}
}
