package replicated

// Origin says how recent the data is from which a node was restored. If restored nodes have different data, they
// compare their origins to tell the operator which data is the newest. A field is 0 if it is unknown.
type Origin struct {
	// Revision is the state machine's own count of changes, such as the revision of a store.
	Revision int64 `json:"revision,omitempty"`
	// Term and Index describe the last log entry of the member whose directory was imported.
	Term  uint64 `json:"term,omitempty"`
	Index uint64 `json:"index,omitempty"`
}
