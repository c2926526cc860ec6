// Package exact encodes Go values so that they decode to the same values, and compares and hashes them. All three
// operations share one description of a type (types.go) and one traversal (walk.go), so they agree on what a value
// consists of.
//
// The encoding follows package json where programs rely on that: fields have their JSON names, types may gain fields,
// and a type's own marshaling methods are called. Unlike JSON it keeps the difference between nil and empty, all bytes
// of strings, all floats, time zones, capacities, and shared memory. A value that doesn't survive a round trip through
// its marshaling methods is encoded by its fields instead. Decoding fails if the target type has no field for some of
// the data.
//
// All functions take pointers to the values.
package exact

// An encoded value begins with one of these tags. Lengths and other numbers are uvarints, unless stated otherwise.
// "Bytes" are a length and that many bytes. The tags are stored in logs and snapshots: never change one.
const (
	tagNil      = iota // a nil pointer, slice or map
	tagFalse           // no content
	tagTrue            // no content
	tagUint            // a number
	tagNegative        // the complement of a negative number
	tagFloat           // 8 bytes, big-endian
	tagString          // bytes
	tagBytes           // bytes
	tagList            // a length, and the elements
	tagMap             // a length, and each key followed by its value
	tagStruct          // each field's name as bytes, followed by its value; then an empty name
	tagPointer         // the value that is pointed to
	tagTime            // bytes; see appendTime

	tagJSON   // bytes from MarshalJSON
	tagText   // bytes from MarshalText
	tagBinary // bytes from MarshalBinary
	tagGob    // bytes from GobEncode
	tagPlain  // a value that is decoded without the methods of its type
	tagZero   // the zero value of a type with methods; no content
	tagEmpty  // a value that is zero, although its encoding doesn't show that

	tagShared    // a pointer, slice or map that occurs again. These are numbered from 1; 0 is the root.
	tagReference // the number of such a value
	tagPart      // a slice or a pointer within a shared slice: that slice, an offset, a length and a capacity
	tagPatched   // a value from a method, and the same value without methods; see patch.go
	tagSpare     // the unused capacity of a slice, and the slice
)

// derivedMark is the placeholder that a snapshot stores for a field tagged `typed:"derived"`, which is recomputed after
// loading. A program without the field skips the placeholder. A program that has the field without that tag can't
// recompute it, and refuses the snapshot.
const derivedMark = string(rune(tagEmpty)) + string(rune(tagReference)) + "\x00"

// maxDepth limits the nesting of values, so that a long linked list gives an error instead of a stack overflow.
const maxDepth = 200_000
