package typed

import "hash/maphash"

// keyIndex finds the position of an idempotency key among the records of a keyTable. It takes 5 to 8 bytes for each
// key, several times less than a map.
//
// The index is a hash table with linear probing. It is split into shards, so that growing it pauses the member only
// briefly. The slot of a removed record stays in use until its shard is rebuilt.
type keyIndex struct {
	seed   maphash.Seed // clients choose the keys, and must not be able to make them collide
	shards [256]struct {
		slots []uint32 // 0, or usedSlot plus the low 31 bits of a position
		used  int
	}
}

const usedSlot = 1 << 31

// newKeyIndex returns an empty index with room for about n keys.
func newKeyIndex(n int) *keyIndex {
	x := &keyIndex{seed: maphash.MakeSeed()}
	for i := range x.shards {
		x.shards[i].slots = make([]uint32, 2*n/len(x.shards)+4)
	}
	return x
}

// positionIn returns the position that a used slot holds, and whether records still has that position.
func positionIn(records *fifo[keyRecord], slot uint32) (uint64, bool) {
	position := records.first + uint64((slot-uint32(records.first))%usedSlot)
	return position, position < records.end
}

// start returns the shard of a key, and the slot at which probing starts.
func (x *keyIndex) start(key keyHash) (shard uint8, slot int) {
	h := maphash.Comparable(x.seed, key)
	return uint8(h), int(h >> 32 * uint64(len(x.shards[uint8(h)].slots)) >> 32)
}

func (x *keyIndex) find(records *fifo[keyRecord], key keyHash) (position uint64, ok bool) {
	shard, i := x.start(key)
	for slots := x.shards[shard].slots; slots[i] != 0; i = (i + 1) % len(slots) {
		if position, ok := positionIn(records, slots[i]); ok && records.at(position).key == key {
			return position, true
		}
	}
	return 0, false
}

// add indexes the record at a position.
func (x *keyIndex) add(records *fifo[keyRecord], position uint64) {
	shard, i := x.start(records.at(position).key)
	s := &x.shards[shard]
	for s.slots[i] != 0 {
		i = (i + 1) % len(s.slots)
	}
	s.slots[i] = usedSlot | uint32(position)
	if s.used++; s.used <= len(s.slots)*3/4 {
		return
	}
	live := make([]uint64, 0, s.used)
	for _, slot := range s.slots {
		if position, ok := positionIn(records, slot); ok && slot != 0 {
			live = append(live, position)
		}
	}
	s.slots, s.used = make([]uint32, 2*len(live)+4), 0
	for _, position := range live {
		x.add(records, position)
	}
}
