package statemachine

// Previewer is implemented by machines that need to know commands before they are applied. Together with
// Node.ReadAhead, that lets a program serve some requests while Apply is busy with a long command.
type Previewer interface {
	// Preview is called with the commands of entries that this member has appended to its log, and after a
	// start with those of the log that are not applied. They replace all previewed commands whose index is at
	// least first, so entries may be empty. The commands may not be committed yet, and must not influence the
	// state. Entry.Wanted is false.
	//
	// Preview is called before Apply gets the commands, from another goroutine, and possibly during Apply.
	// It must not block, and must not keep entries.
	Preview(first uint64, entries []Entry)
}
