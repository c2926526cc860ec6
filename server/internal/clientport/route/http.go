package route

// Route is a row of the table of HTTP routes.
type Route struct {
	Pattern string // as it is registered in an [http.ServeMux]
	Rule

	// OtherSites allows cross-origin requests to the route, subject to --cors. Otherwise they are always refused.
	OtherSites bool
	// EndsCredentials is set if a request may revoke the credentials of its own connection.
	EndsCredentials bool
	// Costly is set if a request keeps a processor busy, so that `muster top` counts its duration.
	Costly bool
	// Via is the name of the protocol in the audit log. Default: http.
	Via string

	Doc     string // for docs/reference/api.md, in Markdown
	Command string // the commands that use the route, likewise
}

// Administers reports whether the route changes the cluster, its settings or its credentials.
func (r Route) Administers() bool { return r.Permission == Root && r.Audit == Change }

// Section is a group of routes that has one table in docs/reference/api.md.
type Section struct {
	Name   string
	Routes []Route
}

var (
	// overview is the access rule for diagnostic routes, which show no keys and no secrets.
	overview = Rule{Anyone, AnyState, Routine, Keep}
	public   = Rule{Public, AnyState, Routine, Keep}
	// rootReads is the access rule for routes that return data or secrets, which only root may read.
	rootReads = Rule{Root, Latest, Access, Keep}
	// consoleKeys is the access rule for the console's key browser, whose handlers check permissions as the etcd API
	// does.
	consoleKeys = Rule{ByRequest, AnyState, Forwarded, Keep}
	// profiles is the access rule for /debug/pprof, which must work without a quorum. See [OpenProfiles].
	profiles = Rule{Root, SinceJoinOrCertificate, Routine, Keep}
)

// Program is the route of the handlers that an embedding program adds.
var Program = Route{Rule: overview, OtherSites: true}

// notFound is the route of a path without a handler.
var notFound = Route{Rule: overview, OtherSites: true}

// OpenProfiles lifts the access restriction on /debug/pprof routes, and returns other routes unchanged. It is used on
// client ports without a cluster-issued certificate, where anyone may fetch profiles, as in etcd.
func OpenProfiles(r Route) Route {
	if r.Rule == profiles {
		r.Rule = overview
	}
	return r
}

// Sections is the table of HTTP routes. A route with no Rule is treated as a root-only write. After editing the table,
// run `go test ./server/internal/clientport/route -update`.
var Sections = []Section{
	{"status", []Route{
		{Pattern: "GET /v1/status", Rule: overview, Command: "`members`, `status`",
			Doc: "this node's `cluster.Status`. With `?cluster=1`, a `ClusterStatus` of all members."},
		{Pattern: "GET /v1/why", Rule: overview, Command: "`why`",
			Doc: "`WhyAnswer`: what this node [waits for](why.md). With `?cluster=1`, also what the others wait for."},
		{Pattern: "GET /v1/disk", Rule: overview,
			Doc: "this member's `DiskUsage`. With `?cluster=1`, a list for all members."},
		{Pattern: "GET /v1/events", Rule: overview,
			Doc: "the latest 512 events of this node and [recent failures](../try/console.md#cluster), oldest first, each with `time`, `kind`, `text` and `event`"},
		{Pattern: "GET /v1/top", Rule: Rule{Root, SinceStart, Read, Keep}, Command: "`top`",
			Doc: "the heaviest hosts, users, prefixes and keys; see [its parameters and fields](../operate/load/top.md#json)"},
		{Pattern: "GET /v1/plan", Rule: overview, Command: "`plan`",
			Doc: "`event.Forecast`: the next membership changes. `?if=remove+n3` adds an [assumption](../operate/members/membership.md)."},
		{Pattern: "GET /v1/recover", Rule: overview, Command: "`recover quorum`",
			Doc: "where this member's log ends, and whether it has a quorum; `?member=ID` asks another member"},
		{Pattern: "GET /v1/policy", Rule: overview, Command: "`policy`",
			Doc: "`PolicyAnswer`: the settings for the membership"},
	}},
	{"changes", []Route{
		{Pattern: "POST /v1/policy", Rule: Rule{Root, LatestOrRefusing, Change, Keep}, Command: "`policy set`, `pause`, `resume`",
			Doc: "changes the settings in the body, a `PolicyEdit`"},
		{Pattern: "POST /v1/members/{id}/remove", Command: "`remove`",
			Doc: "removes a member for good. `?below_floor=1` ignores the minimum number of voters."},
		{Pattern: "POST /v1/leave", Command: "`leave`",
			Doc: "the same for this member"},
		{Pattern: "POST /v1/members/{id}/promote", Command: "`promote`",
			Doc: "lets a member vote that was added as a learner"},
		{Pattern: "POST /v1/approve", Rule: Rule{Root, LatestOrRefusing, Change, Keep}, Command: "`approve`",
			Doc: "`?addr=host:port` allows the node at that peer address to join"},
		{Pattern: "POST /v1/transfer", Command: "`transfer`",
			Doc: "transfers leadership, to `?to=` or to the most up-to-date voter"},
		{Pattern: "POST /v1/recover", Rule: Rule{Root, LocalOrNoCluster, Change, Keep}, Command: "`recover quorum`",
			Doc: "[re-forms the cluster](../operate/failures/recovery.md) from this member: its `id` and `generation`, `bump_revision`, `survivors`, " +
				"`voter_zones`; with `chosen` and `epoch`, it only accepts the choice of that survivor, or forwards it to `?member=ID`"},
		{Pattern: "POST /v1/abandon-genesis", Rule: Rule{Root, LocalOrNoCluster, Change, Keep}, Command: "`abandon-genesis`",
			Doc: "`?gone=n2,n3` gives up founding a cluster with these nodes"},
	}},
	{"trust", []Route{
		{Pattern: "GET /v1/trust", Rule: Rule{Root, Latest, Read, Keep}, Command: "`cert status`, `token list`",
			Doc: "`Trust`: the authorities with their certificates, and the IDs of the tokens"},
		{Pattern: "GET /v1/trust/authorities", Rule: overview, Command: "`cert ca`",
			Doc: "only the authorities"},
		{Pattern: "POST /v1/trust/certificates", Command: "`cert client`",
			Doc: "`user`, `public_key` in PEM, and `ttl_ns` in nanoseconds; optionally `max_ttl_ns`, or `proxy` in place of `user`. " +
				"The response is a `Certificate`."},
		// The command of release 0.6.0 sends requests with max_ttl_ns or proxy to this path.
		{Pattern: "POST /v1/trust/certificates/limited", Command: "`cert client`",
			Doc: "the same"},
		{Pattern: "POST /v1/trust/renew", Rule: Rule{Certificate, Latest, Change, Keep}, Command: "`cert renew`",
			Doc: "none; renews the certificate of the connection. The response is a `Certificate`."},
		{Pattern: "GET /v1/trust/certificates", Rule: Rule{Root, Latest, Read, Keep}, Command: "`cert list`",
			Doc: "`pki.Certificates`: the client certificates that have not expired"},
		{Pattern: "POST /v1/trust/certificates/{serial}/revoke", EndsCredentials: true, Command: "`cert revoke`",
			Doc: "for one that is not listed, `certificate` in PEM or `unlisted`. The response is a `Revocation`."},
		{Pattern: "POST /v1/trust/certificates/revoke-all", EndsCredentials: true, Command: "`cert revoke --all`",
			Doc: "none"},
		{Pattern: "POST /v1/trust/rotate", Command: "`cert rotate`",
			Doc: "none; creates a new authority, unless the old one of the last rotation is not retired yet"},
		{Pattern: "POST /v1/trust/retire", EndsCredentials: true, Command: "`cert retire`",
			Doc: "none; drops the old authority, unless that could lock a client out. `?force=1` drops it at once."},
		{Pattern: "POST /v1/trust/tokens", Command: "`token add`, `token create`",
			Doc: "`token`, as `muster token new` prints it"},
		{Pattern: "POST /v1/trust/tokens/{id}/revoke", EndsCredentials: true, Command: "`token revoke`",
			Doc: "none"},
	}},
	{"prefixes", []Route{
		{Pattern: "GET /v1/du", Rule: Rule{Root, Latest, Access, SendAway}, Costly: true, Command: "`du`",
			Doc: "the size of the keys with `?prefix=`, and of its largest `children`, up to `?limit=`"},
		{Pattern: "GET /v1/quotas", Rule: Rule{User, Latest, Read, SendAway}, Command: "`quota list`",
			Doc: "the [`quotas`](../operate/load/prefix-quotas.md) of the caller's keys, with their limits and usage"},
		{Pattern: "POST /v1/quotas", Command: "`quota set`",
			Doc: "sets the limits `?keys=` and `?bytes=` of `?prefix=`. 0 removes a limit; an omitted limit stays. `?wait=0` responds before the keys are counted."},
		{Pattern: "POST /v1/quotas/delete", Command: "`quota delete`",
			Doc: "deletes the quota of `?prefix=`"},
	}},
	{"backups", []Route{
		{Pattern: "GET /v1/backup", Rule: overview, Command: "`backup status`",
			Doc: "what `muster backup status --output json` prints"},
		{Pattern: "POST /v1/backup", Command: "`backup set`",
			Doc: "`to`, and optionally the settings below"},
		{Pattern: "POST /v1/backup/off", Command: "`backup off`",
			Doc: "none"},
		{Pattern: "POST /v1/backup/start-empty", Rule: Rule{Root, LocalOrNoCluster, Change, Keep}, Command: "`backup start-empty`",
			Doc: "optionally `ignore_backups`. It lets nodes that wait because of backups found an empty cluster."},
		{Pattern: "POST /v1/backup/now", Command: "`backup now`",
			Doc: "none. The backup has ended when `now_job.done` in the status reaches `request` in the response."},
		{Pattern: "POST /v1/backup/save", Rule: Rule{Root, SinceJoin, Change, Keep}, Command: "`backup now`",
			Doc: "none. For a cluster that can't write: this member takes a full backup, and responds when it is verified."},
		{Pattern: "POST /v1/backup/verify", Command: "`backup verify`",
			Doc: "none. As for `/v1/backup/now`, with `verify_job`."},
		{Pattern: "POST /v1/backup/dismiss", Command: "`backup dismiss`",
			Doc: "none"},
		{Pattern: "POST /v1/backup/ship", Command: "`backup log`, `backup diff`",
			Doc: "none. The cluster tries once to ship its pending changes; `shipped` in the status shows the result."},
		{Pattern: "POST /v1/backup/hold", Command: "`backup hold`",
			Doc: "`name`. It holds the newest full backup, or the state at `position`, which `revision` and `time` describe."},
		{Pattern: "POST /v1/backup/release", Command: "`backup release`",
			Doc: "`name`"},
		{Pattern: "GET /v1/backup/list", Rule: Rule{Root, Latest, Read, Keep}, Command: "`backup list`",
			Doc: "the periods that can be restored, and the full backups. " +
				"Here and below, `?series=` selects a series from the status field `earlier`."},
		{Pattern: "GET /v1/backup/files", Rule: rootReads, Command: "`backup undo`, `backup export`",
			Doc: "`files` of the cluster's series in `?folder=` whose names follow `?after=`, and whether there are `more`. " +
				"With `?limit=`, at most that many, and none in folders below."},
		{Pattern: "GET /v1/backup/file", Rule: rootReads, Command: "the same",
			Doc: "up to 2 MiB of `data` of the file `?name=` from `?offset=` on, and whether there is `more`"},
	}},
	{"migration", []Route{
		{Pattern: "GET /v1/migration", Rule: overview, Command: "`migrate status`",
			Doc: "what `muster migrate status --output json` prints"},
		{Pattern: "POST /v1/migration", Command: "`migrate`",
			Doc: "`endpoints`, a list. Optional: `user`, `password`, `insecure`, and `cacert`, `cert` and `key` as PEM text."},
		{Pattern: "POST /v1/migration/finish", Command: "`migrate finish`",
			Doc: "optional: `stop_writes` (default true, but required if etcd would then check no permissions), " +
				"`skip_client_check`, and `quiet_ns`, `lease_grace_ns` and `timeout_ns` in nanoseconds"},
		{Pattern: "POST /v1/migration/abort", Command: "`migrate abort`",
			Doc: "none"},
		{Pattern: "POST /v1/migration/back", Command: "`migrate back`",
			Doc: "`revision`, at which etcd has caught up. This only records the move."},
	}},
	{"other", []Route{
		{Pattern: "GET /health", Rule: public, OtherSites: true, Doc: "[health](../operate/monitoring.md), as in etcd"},
		{Pattern: "GET /livez", Rule: public, OtherSites: true, Doc: "whether the process works"},
		{Pattern: "GET /livez/{check}", Rule: public, OtherSites: true, Doc: "one of these checks"},
		{Pattern: "GET /readyz", Rule: public, OtherSites: true, Doc: "whether clients should use this member"},
		{Pattern: "GET /readyz/{check}", Rule: public, OtherSites: true, Doc: "one of these checks"},
		{Pattern: "GET /version", Rule: public, OtherSites: true, Doc: "the versions of muster and of etcd's API"},
		{Pattern: "GET /metrics", Rule: overview, Costly: true, OtherSites: true, Doc: "[metrics](../operate/monitoring.md)"},
		{Pattern: "/v3/", Rule: Rule{AsRPC, AnyState, Forwarded, Keep}, OtherSites: true, Via: "json", Doc: "[etcd's API as JSON](http.md)"},
		{Pattern: "/v3beta/", Rule: Rule{AsRPC, AnyState, Forwarded, Keep}, OtherSites: true, Via: "json", Doc: "the same, as in etcd 3.3"},
		{Pattern: "/debug/pprof/", Rule: profiles, Doc: "Go's profiles, with `--enable-pprof`"},
		{Pattern: "GET /console", Rule: Rule{Login, AnyState, Routine, Keep}, Doc: "the [console](../try/console.md)"},
		{Pattern: "GET /console/{$}", Rule: Rule{Login, AnyState, Routine, Keep}, Doc: "a redirect to the console"},
		{Pattern: "GET /console/{file}", Rule: Rule{Login, AnyState, Routine, Keep}, Doc: "the console's files"},
	}},
	// These routes are private to the console's page, so the documentation doesn't list them.
	{"", []Route{
		{Pattern: "GET /console/api/cluster", Rule: overview, Via: "console"},
		{Pattern: "POST /console/api/sign-in", Rule: Rule{Login, AnyState, Forwarded, Keep}, Via: "console"},
		{Pattern: "POST /console/api/session", Rule: consoleKeys, Via: "console"},
		{Pattern: "POST /console/api/list", Rule: consoleKeys, Via: "console"},
		{Pattern: "POST /console/api/get", Rule: consoleKeys, Via: "console"},
		{Pattern: "POST /console/api/history", Rule: consoleKeys, Via: "console"},
		{Pattern: "POST /console/api/lease", Rule: consoleKeys, Via: "console"},
		{Pattern: "POST /console/api/leases", Rule: consoleKeys, Via: "console"},
		{Pattern: "POST /console/api/locks", Rule: consoleKeys, Via: "console"},
		{Pattern: "POST /console/api/write", Rule: consoleKeys, Via: "console"},
	}},
}
