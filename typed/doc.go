// Package typed replicates a Go value. A program supplies three types, for its state, its commands
// and their results, and one function that applies a command:
//
//	type Stock struct{ Items map[string]int }
//	type Change struct{ Item string; By int }
//
//	func (s *Stock) Apply(c Change, _ typed.Info) (int, error) {
//		if s.Items[c.Item]+c.By < 0 {
//			return 0, ErrSoldOut
//		}
//		s.Items[c.Item] += c.By
//		return s.Items[c.Item], nil
//	}
//
//	stock, err := typed.Start(ctx, cfg, (*Stock).Apply, nil)
//	left, err := stock.Submit(ctx, Change{"tea", -1})
//	err = stock.Read(ctx, func(s *Stock) { left = s.Items["tea"] })
//
// The package encodes, locks, takes snapshots, retries, and applies each command exactly once. To submit many commands
// in order, see [Replica.SubmitAll]. To act on the state as it changes, see [Replica.Wait] and [Replica.Changes].
//
// # The apply function
//
// Every member calls the apply function with the same commands in the same order, one at a time,
// and again for the commands in its log after a restart. The function must be deterministic: it
// takes the time and unique numbers from [Info], doesn't depend on the order of a map, and does no
// I/O. It gets a decoded copy of the command, which it may keep in the state.
//
// To reject a command, the function returns an error; see [ErrRejected]. Changes are not undone,
// so it should check the command before it changes the state. See [ErrPanicked] for panics.
//
// # The types
//
// The state begins as its zero value, except that maps in its exported fields are empty instead of
// nil. It is kept in memory. All plain data is accepted, with any keys but pointers, and so are protobuf messages and
// types that encode themselves. [Start] refuses other unexported fields, and interfaces. In commands, strings must be
// valid UTF-8 and numbers finite.
//
// Each of the three types is encoded by its methods MarshalBinary and UnmarshalBinary if it has them, otherwise by
// [Options.Codec], and by default in a binary encoding that is exact. That stores fields under their JSON names,
// and keeps nil and empty apart, time zones, and equal pointers in the state. A field may have a tag:
//
//	typed:"keep"     store it, although it is unexported or tagged `json:"-"`
//	typed:"derived"  don't store it; the state's Rebuild method builds it, in the empty state and after each load
//	typed:"-"        don't store it; it may be lost, as a cache may
//	typed:"json"     for a type of another module: store what its JSON has, and let the rest be lost
//
// [Start] refuses a field that has only `json:"-"`, because it could be a secret or a cache. If that field is in a
// type of another package, "keep" or "json" on an enclosing field decides for it. So does a wrapper: a struct with only
// that type as its field, and with methods that encode it.
//
// A snapshot replaces the log only if it decodes to an equal state. Otherwise the member keeps its log, and Node.Why
// names the field. Unexported fields are compared too. A container, such as a tree, a list or a ring buffer, may come
// back in another shape. So it needs one of these methods, on its own type or on one that holds it:
//
//	func (x *T) Equal(*T) bool
//	func (x *T) Hash() (uint64, error)
//
// With such a method, exported fields are still compared. Records that a container shares with other fields must still
// be shared after decoding, unless the container holds them through an unsafe.Pointer. If a type encodes itself, tags on
// its fields change only what is compared, not what is written.
//
// These methods are optional:
//
//	func (s *State) Clone() *State
//	func (s *State) Rebuild() error
//	func (s *State) Hash() (uint64, error)
//	func (s *State) Topics(Command, Result) []string // see Replica.WaitFor
//	func (c Command) MinVersion() int
//
// Clone returns a copy that later commands don't change. With it, snapshots are written while further commands are
// applied, after a pause to check the copy. Without it, a member pauses for the whole snapshot. The copy may share
// records that the apply function replaces instead of changing them. Changing a shared record is a data race; the
// member then discards the snapshot. Only a copy that shares nothing is hashed in the background.
//
// Hash replaces the hash by which the members compare their states; see [statemachine.Hasher].
// The default calls the Hash methods of inner types, and leaves out a container that has none.
// Without Clone, it covers about 100,000 elements of maps and slices at most, and only the
// length of a larger map, so that the pause is short.
//
// # Upgrades
//
// MinVersion returns the application version (see [muster.Config]) that introduced the command.
// Submitting the command makes the cluster require that version first, which is refused while an
// older member remains. To change what an existing command does, test [Info.Version].
//
// A new version may add fields to all three types. Older members ignore such a field while it is
// empty; tag it omitzero. A member stops, and continues after an upgrade, if a command or a snapshot needs a later
// version, or if a later version has accepted a command that this member doesn't understand.
//
// A member refuses a snapshot with data that its types have no place for, also inside a container, and the error names
// the field. See [Migrate] to convert a state, and [Dropped] to discard a field. Never remove or rename a field of a
// command, because the log is applied again after a restart.
package typed
