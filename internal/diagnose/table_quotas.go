package diagnose

import "github.com/musterhq/muster/event"

// The reasons about the quotas of prefixes.
var (
	PrefixQuotaFull = reason[func(prefix, percentage string) Reason](event.CodePrefixQuotaFull,
		"{prefix} uses {percentage} of its quota; writes that would exceed the quota are refused, and other keys are not affected",
		"run `muster quota list` to see all quotas; delete keys with that prefix, or raise its limits with `muster quota set`")
)
