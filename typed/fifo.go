package typed

import "slices"

// chunkLen is the number of elements in each chunk of a fifo.
const chunkLen = 1024

// A fifo is a first-in, first-out sequence that grows without copying its elements. The position of an element is the
// number of elements that were pushed before it.
//
// Elements are never overwritten, so another goroutine may read a copy of the struct while the original changes.
type fifo[T any] struct {
	first, end uint64         // the position of the oldest element, and the position after the newest
	chunks     []*[chunkLen]T // chunks[0] holds the position first
	dropped    int            // number of unused chunks to which the array behind chunks may still point
}

func (q *fifo[T]) len() int { return int(q.end - q.first) }

// from returns the elements from a position to the end of its chunk.
func (q *fifo[T]) from(position uint64) []T {
	return q.chunks[position/chunkLen-q.first/chunkLen][position%chunkLen:]
}

func (q *fifo[T]) at(position uint64) T { return q.from(position)[0] }

// appendTo appends the elements at the positions [first, end) to b.
func (q *fifo[T]) appendTo(b []T, first, end uint64) []T {
	for b = slices.Grow(b, int(end-first)); first < end; {
		part := q.from(first)
		n := min(uint64(len(part)), end-first)
		b, first = append(b, part[:n]...), first+n
	}
	return b
}

func (q *fifo[T]) push(elements ...T) {
	for len(elements) > 0 {
		if q.end%chunkLen == 0 {
			q.chunks = append(q.chunks, new([chunkLen]T))
		}
		n := copy(q.from(q.end), elements)
		elements, q.end = elements[n:], q.end+uint64(n)
	}
}

// removeBefore removes the elements before a position, which must be in [q.first, q.end].
func (q *fifo[T]) removeBefore(position uint64) {
	n := int(position/chunkLen - q.first/chunkLen)
	q.first, q.chunks, q.dropped = position, q.chunks[n:], q.dropped+n
	if q.dropped > len(q.chunks)/16 {
		// Let the garbage collector free the unused chunks. Their pointers can't be cleared, because a copy may use them.
		q.chunks, q.dropped = append([]*[chunkLen]T(nil), q.chunks...), 0
	}
}
