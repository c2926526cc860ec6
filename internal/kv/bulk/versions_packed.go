package bulk

import (
	"cmp"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"sort"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

// packedKeys sorts key versions by revision in memory, without a temporary file. It divides the revisions into ranges
// (parts) that are small enough to be sorted one at a time. Each scan of the store loads as many consecutive parts as
// fit into memory.
type packedKeys struct {
	limit int // for all parts, in bytes
	scan  func(visit func(entry) error) error

	random   rand.PCG
	samples  []mvcc.Revision
	parts    []part
	from, to int // parts[from:to] are filled
}

// part holds the key versions of one range of revisions, without values, in key order. The keys are prefix-compressed,
// so each version takes 10 to 30 bytes.
type part struct {
	first   mvcc.Revision
	data    []byte
	lastKey []byte
}

const (
	samplesPerPart = 16
	partsPerLimit  = 16 // an unpacked part takes about this fraction of the limit
	unpackedBytes  = 48 // size of an entry in memory, besides its key
)

func compare(a, b mvcc.Revision) int {
	return cmp.Or(cmp.Compare(a.Main, b.Main), cmp.Compare(a.Sub, b.Sub))
}

// sample adds c's revision to a random sample, from which the boundaries of the revision ranges are later chosen. It
// must be called for every key version.
func (p *packedKeys) sample(c *mvcc.Change) {
	if p.random.Uint64()%uint64(p.limit/partsPerLimit/samplesPerPart) < uint64(len(c.Key)+unpackedBytes) {
		p.samples = append(p.samples, c.Revision)
	}
}

// divide splits the revisions into ranges of roughly equal memory size, estimated from p.samples.
func (p *packedKeys) divide() {
	slices.SortFunc(p.samples, compare)
	p.parts = []part{{}}
	for i := samplesPerPart; i < len(p.samples); i += samplesPerPart {
		p.parts = append(p.parts, part{first: p.samples[i]})
	}
}

// each visits the key versions in the order of their revisions.
func (p *packedKeys) each(visit func(entry) error) error {
	var entries []entry
	var keys []byte
	for i := range p.parts {
		if i < p.from || i >= p.to {
			if err := p.fill(i); err != nil {
				return err
			}
		}
		entries, keys = p.parts[i].unpack(entries[:0], keys[:0])
		slices.SortFunc(entries, func(a, b entry) int { return compare(a.Revision, b.Revision) })
		for _, e := range entries {
			if err := visit(e); err != nil {
				return err
			}
		}
	}
	return nil
}

// fill loads the key versions of as many revision ranges as fit in memory, starting with p.parts[from]. It scans the
// store once.
func (p *packedKeys) fill(from int) error {
	for i := range p.parts {
		p.parts[i].data, p.parts[i].lastKey = nil, nil
	}
	p.from, p.to = from, len(p.parts)
	size := 0
	return p.scan(func(e entry) error {
		i := sort.Search(len(p.parts), func(i int) bool { return e.Less(p.parts[i].first) }) - 1
		if i < p.from || i >= p.to {
			return nil
		}
		for size += p.parts[i].add(e); size > p.limit && p.to > p.from+1; p.to-- {
			last := &p.parts[p.to-1]
			size, last.data = size-len(last.data), nil
		}
		return nil
	})
}

// add appends a key version to p, with its key prefix-compressed, and returns the number of bytes added.
func (p *part) add(e entry) int {
	before, shared := len(p.data), 0
	for shared < min(len(e.data), len(p.lastKey)) && e.data[shared] == p.lastKey[shared] {
		shared++
	}
	rest := e.data[shared:]
	for _, n := range [...]uint64{uint64(e.Main - p.first.Main), uint64(e.Sub), e.head, uint64(shared), uint64(len(rest))} {
		p.data = binary.AppendUvarint(p.data, n)
	}
	p.data, p.lastKey = append(p.data, rest...), append(p.lastKey[:shared], rest...)
	return len(p.data) - before
}

// unpack decodes the key versions in p and appends them to entries. The bytes of their keys are appended to keys.
func (p *part) unpack(entries []entry, keys []byte) ([]entry, []byte) {
	data := p.data
	next := func() uint64 {
		v, n := binary.Uvarint(data)
		data = data[n:]
		return v
	}
	for e := (entry{}); len(data) > 0; entries = append(entries, e) {
		e.Main, e.Sub, e.head = p.first.Main+int64(next()), uint32(next()), next()
		start, shared, rest := len(keys), next(), next()
		keys = append(append(keys, e.data[:shared]...), data[:rest]...)
		e.data, data = keys[start:], data[rest:]
	}
	return entries, keys
}
