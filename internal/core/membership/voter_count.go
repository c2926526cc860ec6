package membership

// promoteMissing promotes learners if there are fewer voters than desired: two at
// once, or one if the number of voters is even.
func (v *view) promoteMissing() (Change, Why) {
	n := v.promotionStep()
	if len(v.voters) >= v.target || len(v.standbys) < n || !keepsQuorum(v.voters, n) {
		return Change{}, nil
	}
	chosen := countZoneVotes(v.voters).pickPromoted(v.standbys, n)
	return Change{Promote: ids(chosen)}, v.reasons(chosen, codePromoting)
}

// promotionStep returns how many learners to promote at once, so that the number
// of voters is odd afterwards.
func (v *view) promotionStep() int { return 1 + len(v.voters)%2 }

// demoteSurplus demotes all voters above the target in one change. A cluster with two
// voters keeps both, because one voter alone would be no safer.
func (v *view) demoteSurplus() (Change, Why) {
	if len(v.voters) <= 2 {
		return Change{}, nil
	}
	left := max(v.target, v.minVoters+1-v.minVoters%2) // odd
	chosen := countZoneVotes(v.voters).pickDemoted(v.voters, v.Leader, len(v.voters)-left)
	return Change{Demote: ids(chosen)}, v.reasons(chosen, codeDemoting)
}
