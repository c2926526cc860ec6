package comparison

import "regexp"

// A difference is a measure in which today's build may be worse than another server.
type difference struct {
	scenario, measure string // regular expressions
	than              int    // etcd or release
	reason            string
}

// differences lists the differences that are by design. A reason names the code that causes the count.
var differences = []difference{
	{
		scenario: `stop|restart`,
		measure:  `^(python|node): (ended watches|reopened watch streams|failed renewals): etcdserver: server stopped$`,
		than:     etcd,
		reason: "A stopping member ends its streams at once, with this error (Server.ending in etcdapi). etcd waits for " +
			"its request timeout, and then closes the connection (stopServers in embed). The code is Unavailable in " +
			"both cases, and the totals of ended streams are compared.",
	},
	{
		scenario: `replacement-slow-syncs`,
		measure:  `^(metrics: failed calls: (Put|Range|Txn)|server: calls beyond the clients' requests)$`,
		than:     etcd,
		reason: "A new member that is still behind after two seconds sends its clients to other members (redirect.decide " +
			"in server), and the clients repeat their calls there. It also refuses the ranges with which the test waits " +
			"for it, one every 10 ms. With slow syncs it needs about 1.5 seconds, and more than two on a busy machine. " +
			"On etcd, the calls wait. The failed requests of the clients are still compared.",
	},
	{
		scenario: `(replacement|^joiner-.*)-slow-reads`,
		measure:  `^(metrics: failed calls: \w+|server: calls beyond the clients' requests)$`,
		than:     etcd,
		reason: "As with slow syncs, but the new member needs about eight seconds, and so also rejects watches and lease " +
			"renewals. First the leader and then the new member verify the snapshot (Engine.VerifyCheckpoint), each " +
			"with about 75 reads of 50 ms, one after another.",
	},
	{
		scenario: `^write-burst-slow-reads$`,
		measure:  `^alerts after the recovery: etcdGRPCRequestsSlow$`,
		than:     etcd,
		reason: "For about 20 seconds, the member flushes and merges to free the space of the burst's history " +
			"(purger.reclaim in engine). The applier or a range opens each new table with up to six reads, one after " +
			"another. That takes 300 ms, and the alert's limit is 150 ms. These blocks are read for the first time, so a " +
			"larger cache would not help. etcd keeps the space, and the slow reads don't affect its mapped file.",
	},
	{
		scenario: `^auth-enable-`,
		measure:  `^server: calls beyond the clients' requests$`,
		than:     etcd,
		reason: "muster ends the 15 watch streams that were opened without a login (permission.check in etcdapi). For " +
			"each, the client logs in and opens another. etcd checks a permission only when it creates a watch, so its " +
			"streams go on. The ended watches and waits are still compared.",
	},
	{
		scenario: `^regression-closed-streams$`,
		measure:  `^server: calls beyond the clients' requests$`,
		than:     etcd,
		reason: "The election service is a client of its own member, and makes 40 calls here: a transaction, two ranges " +
			"and a watch for each election. They pass muster's interceptors, which count them (Server.newLocks). etcd's " +
			"v3client bypasses gRPC. The failed calls among them are still compared.",
	},
}

// isListed reports whether today's build may be worse than the other server in a measure of a scenario.
func isListed(scenario, measure string, other int) bool {
	for _, d := range differences {
		if d.than == other && regexp.MustCompile(d.scenario).MatchString(scenario) &&
			regexp.MustCompile(d.measure).MatchString(measure) {
			return true
		}
	}
	return false
}
