package wording

// These are the reasons for which ForceNew refuses a member unless its option Outdated is set: an earlier ForceNew
// excluded the member, its disk was rolled back, it lacks acknowledged writes, or its state is wrong.
//
// Members and commands exchange these texts in cluster.Inspection.Unfit and compare them, so they must not change.
const (
	UnfitOutdated   = "the cluster was re-formed without it: take a member of the new one, unless that was a mistake"
	UnfitRolledBack = "its data directory is an old copy: re-form the cluster around another member, unless this one has the most data"
	UnfitDiverged   = "another member has acknowledged writes that it lacks, whatever their last terms are: take that member"
	UnfitDiffers    = "its state differs from that of the majority: re-form the cluster around another member, unless none is left"
)
