package statemachine

// Previewer is implemented by machines that need to know commands before they are applied. That lets a
// program serve some requests while Apply is busy with a long command.
type Previewer interface {
	// Preview is called with the commands that this member has appended to its log. After a start, it is called with
	// the commands in the log that are not applied yet. entries replaces all previewed commands whose index is at
	// least first, and may be empty. The commands may not be committed yet, so they must not change the state.
	// Entry.Wanted is false.
	//
	// Preview is called before Apply gets the commands, from another goroutine, and possibly during Apply. It must
	// not block, and must not retain entries after it returns.
	Preview(first uint64, entries []Entry)

	// PreviewGap tells the machine that its preview of indexes first through last may be incomplete or wrong. This
	// happens when the member receives a snapshot or can't read its log. The machine can't predict the effect of these
	// entries until it has applied or restored them all. If a later Preview call replaces part of that range, that part
	// is reliable again.
	//
	// PreviewGap is called from the same goroutine as Preview, and must not block.
	PreviewGap(first, last uint64)
}
