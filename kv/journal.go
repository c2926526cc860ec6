package kv

import (
	"context"
	"errors"

	"github.com/musterhq/muster/internal/etcd/journal"
)

// Journal returns what the backups of muster's server read from the store. Other programs can't
// use the result, which is of an internal type; they use [Store.Export].
func (s *Store) Journal() journal.Store { return nil }

// Load writes a snapshot of a store to the empty directory dir, for [PrepareFounding], [EditImage] and
// [InspectImage]. fill provides the content. Only muster itself can call Load; other programs use [Import].
func Load(ctx context.Context, dir string, fill func(journal.Loader) error) error {
	return errors.ErrUnsupported
}
