package replica

import (
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// In the votes of a case, s is a sure vote, t that of a torn log, d that of a damaged log, and - no vote.
func TestWhenDoubtfulVotesCount(t *testing.T) {
	marks := map[rune]voteMark{'s': sureVote, 't': tornVote, 'd': damagedVote}
	for _, c := range []struct {
		votes    string
		changing bool // the log has a configuration change that is not known to be committed
		want     bool
	}{
		{"", false, true}, // no joint configuration
		{"t", false, true},
		{"d", false, false},
		{"sd", false, true},
		{"td tt", false, true},
		{"dd t-", false, false},
		{"sd td", true, false},
		{"st- sd- tt- sdd ddd", false, false},
		{"ttt ttd std ss-", false, true},
		{"sst- ssd-", false, true},
		{"sst- stt-", true, false},
		{"sstt- ssd-- ssddd", false, false},
		{"ttttt tttdd sss--", false, true},
	} {
		for _, votes := range strings.Split(c.votes, " ") {
			r := newReplica(Config{})
			r.doubts.grants = map[uint64]*raftpb.Message{}
			if c.changing {
				r.confs = []uint64{7}
			}
			var voters []uint64
			for i, vote := range votes {
				voters = append(voters, uint64(i+1))
				if mark, ok := marks[vote]; ok {
					r.doubts.grants[uint64(i+1)] = &raftpb.Message{Context: []byte(mark)}
				}
			}
			if got := r.doubts.mayCountDoubtful(voters); got != c.want {
				t.Errorf("votes %q, changing %v: got %v", votes, c.changing, got)
			}
		}
	}
}

// An earlier release knows no marks, and must not count a doubtful vote.
func TestDoubtfulVoteIsSentAsRejection(t *testing.T) {
	r := newReplica(Config{})
	r.cfg.Self.ID = 1
	r.SetDoubt(Doubt{Term: 3, Index: 10})
	for _, c := range []struct {
		logTerm, index uint64
		doubtful       bool
	}{{4, 2, false}, {3, 9, true}, {3, 10, false}, {2, 20, true}} {
		from, to, term := new(uint64(2)), new(uint64(1)), new(uint64(5))
		r.doubts.noteVoteRequest(&raftpb.Message{Type: raftpb.MsgVote.Enum(), From: from, Term: term, LogTerm: &c.logTerm, Index: &c.index})
		vote := &raftpb.Message{Type: raftpb.MsgVoteResp.Enum(), From: to, To: from, Term: term}
		r.doubts.markVote(vote)
		if got := unwrapVote(vote); vote.GetReject() != c.doubtful || got.GetReject() || (decodeVoteMark(got) != sureVote) != c.doubtful {
			t.Errorf("candidate at term %d, index %d: sent %v, received %v", c.logTerm, c.index, vote, got)
		}
	}
}
