package kv

import (
	"context"
	"slices"

	"github.com/musterhq/muster/internal/kv/bulk"
	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// Import converts a file in etcd's format to a snapshot of a store in the empty directory
// dir, for [PrepareFounding] and [InspectSnapshot]. It does not verify the file's checksum.
// From time to time it calls progress, which may be nil, with a percentage.
//
// If dir has less free space than the size of the file, Import writes nothing and returns
// an error that wraps ENOSPC.
//
// With noHistory, Import compacts the store at its last revision. The result may be much smaller than the file, so the
// free disk space is not checked in advance.
func Import(ctx context.Context, file, dir string, noHistory bool, progress func(percent int)) error {
	f, err := openToImport(ctx, file)
	if err != nil {
		return err
	}
	if err := fsys.CheckSpace(fsys.FromContext(ctx), dir, f.Size); err != nil && !noHistory {
		return err
	}
	slices.SortFunc(f.Alarms, byKindAndMember)
	scratch := bulk.Scratch{FileBytes: engine.TableBytes, MinFree: min(f.Size/8, minFree)}
	return loadWith(ctx, dir, noHistory, scratch, func(l journal.Loader) error {
		return l.(*bulk.Loader).File(f, progress)
	})
}

func openToImport(ctx context.Context, file string) (*etcdsnap.File, error) {
	f, err := etcdsnap.Open(ctx, file)
	if err == nil && len(f.Quotas) > MaxQuotas {
		return nil, etcdsnap.Damaged("it has %d quotas", len(f.Quotas))
	}
	return f, err
}
