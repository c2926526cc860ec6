package muster_test

import (
	"context"
	"errors"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
)

func echo(_ context.Context, _ cluster.NodeID, request []byte) ([]byte, error) { return request, nil }

func TestRequestMuxRefusesUnknownTypes(t *testing.T) {
	var mux muster.RequestMux
	mux.Handle('e', echo)
	if got, err := mux.Answer(t.Context(), 1, []byte("ehello")); string(got) != "hello" || err != nil {
		t.Errorf("%q, %v; want the request without its type", got, err)
	}
	for _, request := range []string{"", "?hello"} {
		if _, err := mux.Answer(t.Context(), 1, []byte(request)); !errors.Is(err, muster.ErrRefused) {
			t.Errorf("%q: %v, want %v", request, err, muster.ErrRefused)
		}
	}
}

func TestRequestMuxPanicsOnTwoHandlersForOneType(t *testing.T) {
	var mux muster.RequestMux
	mux.Handle('e', echo)
	defer func() {
		if recover() == nil {
			t.Error("the second handler was accepted")
		}
	}()
	mux.Handle('e', echo)
}
