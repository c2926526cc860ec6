package startup

import (
	"cmp"

	"github.com/musterhq/muster/internal/node/member"
)

// warnOfMoveToToken logs a warning if a member that has so far run without a cluster token is started with one. That
// may be an accident, such as an environment variable meant for the command-line client. It can't be undone once all
// members have the token.
func (s *starting) warnOfMoveToToken() {
	if s.Token == "" || s.state.TokenOnly() {
		return
	}
	source := cmp.Or(s.TokenSource, "its configuration")
	text := "this member has run without a cluster token, and now has one from " + source + ": "
	if len(member.LastMembership(&s.state, s.disk.Disk).Members) == 1 {
		text += "as the only member, it moves its cluster to the token now, for good. It will not start without a token again, " +
			"and refuses nodes without one. If you didn't intend that, save a snapshot, and restore it without the token"
	} else {
		text += "when all members have the token, the cluster moves to it for good. No member starts without a token after that, " +
			"and nodes without one are refused. If you didn't intend that, restart this member without the token " +
			"before the last member gets it"
	}
	s.Node.Logger.Warn(text)
}
