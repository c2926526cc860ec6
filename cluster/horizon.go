package cluster

// Horizon describes the log of a member that has all committed entries, but may not have applied them.
type Horizon struct {
	// Committed is a log index. Everything that was committed before the read is at or below it.
	Committed uint64
	// MembershipApplied reports whether the member has applied all changes of the membership in its log. They
	// include the changes of tokens and certificates.
	MembershipApplied bool
}
