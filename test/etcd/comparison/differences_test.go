package comparison

import "regexp"

// A difference is a measure in which today's build may be worse than another server.
type difference struct {
	scenario, measure string // regular expressions
	than              int    // etcd or release
	reason            string
}

// differences lists the differences that are by design.
var differences = []difference{
	{
		scenario: `stop|restart`,
		measure:  `^(python|node): (ended watches|reopened watch streams|failed renewals): etcdserver: server stopped$`,
		than:     etcd,
		reason: "A stopping member ends its streams at once, with this error. etcd waits for seconds, and then closes " +
			"the connection. The code is Unavailable in both cases, and the totals of ended streams are compared.",
	},
	{
		scenario: `replacement-slow-syncs`,
		measure:  `^(metrics: failed calls: (Put|Range|Txn)|server: calls beyond the clients' requests)$`,
		than:     etcd,
		reason: "A new member that is slow to catch up sends its clients to other members, and the clients repeat their " +
			"calls there. On etcd, the calls wait. The failed requests of the clients are still compared.",
	},
	{
		scenario: `(replacement|^joiner-.*)-slow-reads`,
		measure:  `^(metrics: failed calls: \w+|server: calls beyond the clients' requests)$`,
		than:     etcd,
		reason:   "As with slow syncs, but the new member needs seconds, and so also rejects watches and lease renewals.",
	},
	{
		// That the cold cache is the cause was inferred, and not measured.
		scenario: `^write-burst-slow-reads$`,
		measure:  `^alerts after the recovery: etcdGRPCRequestsSlow$`,
		than:     etcd,
		reason: "Freeing the space of the burst's history rewrites the tables, and requests are slow until the new " +
			"tables are cached. That ends within seconds of the last such compaction. etcd keeps the space, and the " +
			"slow reads don't affect its mapped file.",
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
		reason: "The election service reads and writes through an in-process client. muster counts that client's calls " +
			"in its gRPC metrics, and etcd doesn't. The failed calls among them are still compared.",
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
