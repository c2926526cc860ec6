package statemachine

// Summarizer is implemented by a [Hasher] that says how its hash was computed, and hashes the parts of its state
// separately. A member can then check the replay of its log after the application version or the types of the
// state have changed, and can name the part that differs.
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
	// Compatible is true if the machine computed Sum in the same way before it was a Summarizer.
	Compatible bool `json:"compatible,omitzero"`
	// Parts are compared with those from before a restart, if Method or the application version has changed.
	Parts []HashPart `json:"parts,omitzero"`
}

// HashPart is the hash of one part of a state, such as a field. It is compared with the earlier part that has the
// same Name and Method, and so are its own Parts. The case of a name is ignored.
type HashPart struct {
	Name   string     `json:"name"`
	Method string     `json:"method,omitzero"`
	Sum    uint64     `json:"sum,omitzero"` // doesn't cover Parts; 0 if the part is empty
	Parts  []HashPart `json:"parts,omitzero"`

	// Unknown is true if the part could not be hashed. Neither it nor its Parts are compared.
	Unknown bool `json:"unknown,omitzero"`
	// Versioned is true if another application version may compute Sum differently under the same Method.
	Versioned bool `json:"versioned,omitzero"`
	// NewPartsEmpty is true if replaying old commands must leave new parts empty. A new part is an element of Parts
	// whose name is not in the earlier summary.
	NewPartsEmpty bool `json:"-"`
}

// Checker is implemented by a [Machine] or a [Memory] that can find faults in the definition of its state.
type Checker interface {
	// Check returns an error if snapshots of the state can't be verified. The node still starts, and Node.Why reports
	// the error. Package mustertest fails on the error. Both log the warnings. The result must not change.
	Check() (warnings []string, err error)
}
