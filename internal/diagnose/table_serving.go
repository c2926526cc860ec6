package diagnose

// Diagnostic messages about a member that sends its clients away, or whose health check fails.
var (
	NotServing = reason[func(err error) Reason]("not_serving",
		"this member is not ready for clients: {error}",
		"wait, and use the other members meanwhile; if this member doesn't catch up, check its disk and its network")
	NotServingExplained = reason[func(err error) Reason]("not_serving", "",
		"use the other members meanwhile, and follow the advice for the cause, which is listed too")
	NotServingRecovered = reason[func(err error) Reason]("not_serving", "", "wait a moment")
	NotServingNoCommits = reason[func(err error) Reason]("not_serving", "",
		"follow the advice for the voters that are down or can't write; the other members can't commit either")
)
