package diagnose

import "github.com/musterhq/muster/internal/reasoncode"

const afterCompaction = "The space comes back by itself, without a defrag. If puts are refused, then run `muster alarm disarm`"

// Diagnostic messages about the space and the quotas of key prefixes.
var (
	PrefixQuotaFull = reason[func(prefix, percentage string) Reason](reasoncode.PrefixQuotaFull,
		"{prefix} uses {percentage} of its quota; writes that would exceed the quota are refused, and other keys are not affected",
		"run `muster quota list` to see all quotas; delete keys with that prefix, or raise its limits with `muster quota set`")
	StoreFilled = reason[func(revision int64, keys, percentage, sizes string) Reason](reasoncode.StoreFilled,
		"the store is short of space, and at revision {revision} {keys} take {percentage} of its data: {sizes}",
		"delete keys there, which `muster du` helps to choose, and compact the history. "+afterCompaction)
	StoreFilledByHistory = reason[func(revision int64, keys, percentage, sizes string, current int64) Reason](reasoncode.StoreFilled, "",
		"run `muster compact {current} --physical`, which discards the history of all keys. "+afterCompaction+". A prefix's quota "+
			"doesn't limit history, so slow down the writer or set a short {--auto-compaction-retention}")
)
