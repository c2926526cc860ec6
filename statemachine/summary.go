package statemachine

// Summarizer is an optional interface for a [Hasher]. It identifies the hashing method, and hashes each part of the
// state separately. This lets a member verify its log replay even after the application version or the state's types
// have changed, and name the part that differs.
type Summarizer interface {
	// Summarize returns a function that hashes the state as of the last Apply. The node calls Summarize between two
	// calls of Apply. It calls the function once, possibly while further commands are applied, so the function must not
	// read data that Apply changes. If Summarize returns nil, the node calls Hash instead.
	Summarize() func() (Summary, error)
}

// Summary holds the hashes of a state.
type Summary struct {
	// Sum is the result of [Hasher.Hash].
	Sum uint64 `json:"sum"`
	// Method identifies how Sum was computed. Sums with different methods are not compared.
	Method string `json:"method,omitzero"`
	// Compatible is true if Sum is comparable with the hashes that the machine returned before it implemented
	// [Summarizer].
	Compatible bool `json:"compatible,omitzero"`
	// Parts are the hashes of the state's parts, such as its fields. If Method or the application version has changed
	// across a restart, the member compares Parts with their saved values to check its replay of the log.
	Parts []HashPart `json:"parts,omitzero"`
}

// HashPart is the hash of one part of a state, such as a field. When a member replays its log, it compares each part,
// recursively, with the part of the same Name and Method that it saved before the restart. Names are case-insensitive.
type HashPart struct {
	Name   string     `json:"name"`
	Method string     `json:"method,omitzero"`
	Sum    uint64     `json:"sum,omitzero"` // doesn't cover Parts; 0 if the part is empty
	Parts  []HashPart `json:"parts,omitzero"`

	// Unknown is true if the part could not be hashed. Neither it nor its Parts are compared.
	Unknown bool `json:"unknown,omitzero"`
	// Versioned is true if another application version may compute Sum differently under the same Method.
	Versioned bool `json:"versioned,omitzero"`
	// NewPartsEmpty requires that parts added by an upgrade, such as new struct fields, remain empty after old commands
	// are replayed. A part is new if the previously saved summary lacks its name.
	NewPartsEmpty bool `json:"-"`
}

// Checker is implemented by a [Machine] or a [Memory] that can validate how its state is defined.
type Checker interface {
	// Check returns an error if snapshots of the state can't be verified. A node starts anyway and reports the error in
	// Node.Why, but tests of package mustertest fail. Warnings are only logged. Check must always return the same
	// result.
	Check() (warnings []string, err error)
}
