package formation

import "encoding/binary"

// maxHosts is the maximum number of hosts in an exploration.
const maxHosts = 6

// worldState is the state of all nodes and messages.
type worldState struct {
	nodes   []*nodeState // one per host
	left    budget
	records []uint16 // sorted; without obsolete ones
	sum     uint64   // sum of the hashes of all parts; identifies the world state
	slot    uint32   // its slot in the visitedSet
}

// budget says how many more faults and attempts may happen.
type budget struct{ crashes, wipes, attempts, moves, abandons uint8 }

// hash returns the part of the budget in the sum of a world state.
func (b budget) hash() uint64 {
	packed := uint64(b.abandons)<<32 + uint64(b.moves)<<24 + uint64(b.crashes)<<16 + uint64(b.wipes)<<8 + uint64(b.attempts)
	return (packed + 1) * 0x9E3779B97F4A7C15
}

// key spreads a sum over all 64 bits and never returns 0. With ten million
// world states, two have the same key with a probability of 1 in 370,000, and
// one of them would then be skipped.
func key(sum uint64) uint64 {
	sum ^= sum >> 31
	sum *= 0xBF58476D1CE4E5B9
	sum ^= sum >> 29
	return max(sum, 1)
}

// appendWorldState encodes a world state:
//
//	slot u32 | sum u64 | crashes, wipes, attempts, moves, abandons u8 | states u32… | count u16 | records u16…
func appendWorldState(b []byte, p *worldState) []byte {
	b = binary.LittleEndian.AppendUint32(b, p.slot)
	b = binary.LittleEndian.AppendUint64(b, p.sum)
	b = append(b, p.left.crashes, p.left.wipes, p.left.attempts, p.left.moves, p.left.abandons)
	for _, s := range p.nodes {
		b = binary.LittleEndian.AppendUint32(b, s.id)
	}
	b = binary.LittleEndian.AppendUint16(b, uint16(len(p.records)))
	for _, n := range p.records {
		b = binary.LittleEndian.AppendUint16(b, n)
	}
	return b
}

// readWorldState decodes the first world state in b into p and returns the rest
// of b.
func (c *stateCache) readWorldState(b []byte, p *worldState) []byte {
	p.slot = binary.LittleEndian.Uint32(b)
	p.sum = binary.LittleEndian.Uint64(b[4:])
	p.left = budget{b[12], b[13], b[14], b[15], b[16]}
	b = b[17:]
	p.nodes = p.nodes[:0]
	for range c.hosts {
		p.nodes = append(p.nodes, c.states[binary.LittleEndian.Uint32(b)])
		b = b[4:]
	}
	count := int(binary.LittleEndian.Uint16(b))
	b = b[2:]
	p.records = p.records[:0]
	for range count {
		p.records = append(p.records, binary.LittleEndian.Uint16(b))
		b = b[2:]
	}
	return b
}
