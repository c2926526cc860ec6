package etcdapi

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

const (
	usualKeyBytes = 128
	minPageKeys   = 32 // a range with a lower limit does not count as the page of a list
)

// readRange reads a range, and reserves the memory of its response.
//
// A large response usually takes two passes, of which the first measures its size. That adds a quarter to the CPU
// time of a paginated read, and doubles that of a keys-only read. For these two kinds, readRange first guesses the
// size, and tries a single pass if the budget has that much memory to spare.
func (s *Server) readRange(ctx context.Context, r *pb.RangeRequest) (resp *pb.RangeResponse, err error) {
	var needed int64 // known if the guess was too small
	if guess := s.guessBytes(r); guess > budget.Small {
		resp, err = s.readInSpareMemory(ctx, r, guess)
		needed, err = neededBy(err)
	}
	if resp == nil && err == nil {
		err = s.fit(ctx, r.GetKey(), r.GetRangeEnd(), func(allowed int64) (_ int64, err error) {
			if needed > allowed {
				return needed, nil
			}
			resp, err = s.rangeWithin(ctx, r, allowed)
			return neededBy(err)
		})
	}
	if n := int64(len(resp.GetKvs())); n >= minPageKeys && r.GetLimit() > 0 && !r.GetKeysOnly() {
		s.pageBytesPerKey.Store(max(memoryOf(resp)/n, s.pageBytesPerKey.Load()/8*7))
	}
	return resp, err
}

// guessBytes guesses how many bytes are enough for the response to r. It returns 0 if it has no guess.
func (s *Server) guessBytes(r *pb.RangeRequest) int64 {
	most, limit := s.cfg.Budget.Limit()/16*3, r.GetLimit() // the budget can spare this twice
	if maxResponse := s.cfg.Budget.MaxResponse; maxResponse > 0 {
		most = min(most, maxResponse)
	}
	perKey := int64(keyrange.KeyBytes + usualKeyBytes)
	if !r.GetKeysOnly() {
		perKey = 1 + s.pageBytesPerKey.Load()*3/2
	}
	switch {
	case r.GetCountOnly() || len(r.GetRangeEnd()) == 0 || limit > 0 && limit < minPageKeys:
		return 0
	case limit > 0 && limit < most/perKey:
		return limit * perKey
	case r.GetKeysOnly():
		return most
	}
	return 0
}

// readInSpareMemory reads a range using at most n bytes of memory. It returns nil, nil if the memory budget can't spare
// n bytes, and a kv.SizeError if the response needs more.
func (s *Server) readInSpareMemory(ctx context.Context, r *pb.RangeRequest, n int64) (*pb.RangeResponse, error) {
	held := s.Account(ctx, budget.Unary, r.GetKey(), r.GetRangeEnd()).TryReserve(n)
	if held == nil {
		return nil, nil
	}
	resp, err := s.rangeWithin(ctx, r, n)
	if used := memoryOf(resp); used > budget.Small {
		held.Resize(used)
		holdUntilSent(ctx, held)
	} else {
		held.Release()
	}
	return resp, err
}

// memoryOf returns the bytes that the keys of a response take. resp may be nil.
func memoryOf(resp *pb.RangeResponse) int64 {
	return int64(len(resp.GetKvs())*keyrange.KeyBytes + keyValueBytes(resp.GetKvs()...))
}
