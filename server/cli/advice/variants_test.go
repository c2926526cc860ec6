package advice

import (
	"flag"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/serveflags"
	"github.com/musterhq/muster/server/internal/config"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
)

// variant is another way to set up the nodes of all cases.
type variant struct {
	etcdFlags bool
	flag      string // that the host gets before the case sets any
	host      string
}

// roles lists the advice that is followed again with a witness or a read replica as the third founder, or as the first
// new member. The other cases don't use that node, need its vote or its data, or choose the roles themselves.
var roles = []struct {
	name    string
	variant variant
	keys    string
}{
	{"witness founds", variant{flag: "--witness", host: "n3"},
		"AbandonOnEach AddressSilent BelowFloor ClusterExpectsNode ClusterKnownToPeer ClusterMayExist " +
			"ClusterNameDiffers ClusterRefusesNode ClusterSilent ConflictAcceptedGenesis ConflictFoundedAgain " +
			"ConflictTwoClusters DataDiffersUnknown ExpectDiffers FounderRefuses JoinPendingNoLeader JoinRefused " +
			"JoinsOnly LeaderZoneEmpty LeaderZoneWaits LogInDoubt LogInDoubtAll NeedsMember NoCandidate " +
			"NoQuorumReachableLost NoQuorumReachableRefused NoStandby NotApprovedTaken OneSeed OtherNodeThere " +
			"OtherNodeThereMember OtherNodeThereReturned Paused PeerUnreachable PinNamesAnotherCluster Pinned " +
			"RefusedCopy RemovalWaits RolledBack RolledBackStopped SameAddress SameName SameNodeTwice SeedPinned " +
			"SeedRemoved SeedUnreachable SeedsDiffer SeedsDifferExpect SeedsDifferNone TooManyEligible VersionDiffers " +
			"WouldLoseQuorumRemove ZoneHasHalf"},
	{"replica founds", variant{flag: "--role=replica", host: "n3"},
		"AbandonOnEach AddressSilent ClusterKnownToPeer ClusterMayExist ClusterNameDiffers ClusterRefusesNode " +
			"ClusterSilent ConflictAcceptedGenesis ConflictTwoClusters DataDiffersUnknown ExpectDiffers FounderRefuses " +
			"JoinPendingNoLeader JoinsOnly LeaderZoneEmpty LogInDoubtAll NameConflictNever NoQuorumReachableLost " +
			"NoQuorumReachableRefused NotActiveReplaced NotApprovedTaken NotServingExplained OneSeed OtherNodeThere " +
			"PeerUnreachable PinNamesAnotherCluster Pinned RefusedCopy RemovalWaits ReplacesLiving " +
			"ReplacesLivingSilent SameAddress SameName SameNodeTwice SeedPinned SeedRemoved SeedUnreachable " +
			"SeedsDiffer SeedsDifferExpect SeedsDifferNone TooManyEligible VersionDiffers diskFullFirst"},
	{"witness joins", variant{flag: "--witness", host: "n4"},
		"AbandonOnEach AddressSilent Announced AnnouncedLearner CoFounderMissing CoFounderMissingChanged " +
			"JoinPendingUnreachable JoinRefused NeedsMember NoClusterFound NoClusterFoundNoAddress " +
			"NoClusterFoundRefused NotApproved NotLearner NotThere PeerRefused RemovalWaits Removed RemovedKnocks " +
			"TooFewEligible TooManyEligible TwoVoters WaitingForHolder WaitingForLeader ZoneHasHalf"},
	{"replica joins", variant{flag: "--role=replica", host: "n4"},
		"AbandonOnEach AddressSilent Announced CoFounderMissing CoFounderMissingChanged JoinPendingUnreachable " +
			"JoinRefused NameConflict NoClusterFound NoClusterFoundNoAddress NoClusterFoundRefused NotApproved " +
			"PeerRefused RemovalWaits Removed RemovedKnocks TooFewEligible TooManyEligible WaitingForHolder " +
			"WaitingForLeader"},
}

// notWithEtcdFlags lists the advice whose cases can't be created with etcd's flags.
const notWithEtcdFlags = "" +
	// Each new member votes, so there are no standbys.
	"CatchingUp KeptForFloor LastVoter NeedsMember NeedsPair NotActive NotLearnerWanted NotStable NotStableSlow " +
	"RemovalWaits RemoveOrShrink SpreadWouldLoseQuorum Standby " +
	// --initial-cluster lists the node itself, with one address, and the node founds alone if it lists no other.
	"AddressSilent DiscoveryFailed DiscoveryFoundNothing NoClusterFoundRefused NotASeed OneSeed SameNodeTwice " +
	// Each URL has a scheme, which says whether the port is open.
	"OpenPort OpenPortFounder " +
	// The client port has no certificate of the cluster.
	"ClientCertificateExpiring RenewalUnused RotationAwaitsRenewals RotationAwaitsClient " +
	// A member keeps the name of its cluster.
	"NoQuorumReachableRefused"

// lists reports whether list has one of the keys.
func lists(list string, keys ...string) bool {
	return slices.ContainsFunc(strings.Fields(list), func(key string) bool { return slices.Contains(keys, key) })
}

func TestAdviceEndsTheWaitWithRoles(t *testing.T) {
	depth.NoRace(t)
	for _, r := range roles {
		for key := range strings.FieldsSeq(r.keys) {
			if allAdvice[key].WayOut == "" {
				t.Errorf("there is no advice %s", key)
			}
		}
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			followAll(t, r.variant, func(keys []string) bool { return lists(r.keys, keys[0]) })
		})
	}
}

// TestAdviceEndsTheWaitWithEtcdFlags takes each step again with `muster serve --etcd-flags`. It is not parallel, because
// the wording of the advice is a setting of the process.
func TestAdviceEndsTheWaitWithEtcdFlags(t *testing.T) {
	depth.NoRace(t)
	useWording(wording.EtcdFlags)
	t.Cleanup(func() { useWording(wording.Serve) })
	followAll(t, variant{etcdFlags: true}, func(keys []string) bool { return !lists(notWithEtcdFlags, keys...) })
}

var allSteps = flag.Bool("all-steps", false, "take every step of every case, and some of them again in each variant")

// followAll takes the steps of the cases for whose keys applies is true. Below full depth, it takes only some of them.
func followAll(t *testing.T, v variant, applies func(keys []string) bool) {
	n := 0 // the number of steps so far
	for i, c := range adviceCases() {
		keys := strings.Fields(c.keys)
		if !applies(keys) {
			continue
		}
		for _, words := range slices.Sorted(maps.Keys(c.steps)) {
			n++
			selected := v == variant{} && i%16 == 0
			if *allSteps { // a step that names a flag may be worded differently with etcd's flags
				selected = v == variant{} || n%5 == 0 || v.etcdFlags && flagName.MatchString(words)
			}
			if !selected && depth.Reduced() {
				continue
			}
			t.Run(keys[0]+"/"+words, func(t *testing.T) {
				t.Parallel()
				inWorld(t, func(w *world) {
					w.variant = v
					c.run(w, words)
				})
			})
		}
	}
}

// parseEtcdFlags is like parsing a host's flags, but goes by way of the flags of etcd that messages name in their
// place. The flags that etcd lacks become variables.
func (w *world) parseEtcdFlags(name string, set *pflag.FlagSet, parsed *serveflags.Flags) {
	values, env := map[string]string{"--cluster": "muster"}, map[string]string{}
	for key, arg := range w.host(name).flags {
		_, value, hasValue := strings.Cut(arg, "=")
		if values[key] = value; !hasValue {
			values[key] = "true"
		}
	}
	peer := values["--peer-listen"]
	if addr := values["--peer-advertise"]; addr != "" {
		peer = addr
	}
	members := []string{values["--name"] + "=http://" + peer}
	for seed := range strings.SplitSeq(values["--seeds"], ",") {
		if seed != "" && seed != peer {
			members = append(members, "seed-"+strings.Replace(seed, ":", "-", 1)+"=http://"+seed)
		}
	}
	args := []string{
		"--initial-advertise-peer-urls=http://" + peer,
		"--listen-peer-urls=http://" + values["--peer-listen"], "--listen-client-urls=http://" + values["--listen"],
		"--advertise-client-urls=http://" + values["--listen"], "--heartbeat-interval=200", "--election-timeout=1000",
	}
	if values["--discover"] == "" || len(members) > 1 {
		args = append(args, "--initial-cluster="+strings.Join(members, ","))
	}
	for key, value := range values {
		switch key {
		case "--seeds", "--single", "--peer-listen", "--peer-advertise", "--listen", "--heartbeat-interval":
		case "--name", "--data-dir", "--join-only", "--witness", "--cluster", "--quota-backend-bytes":
			args = append(args, wording.Expand("{"+key+"}")+"="+value)
		default:
			env[config.Variable(key[2:])] = value
		}
	}
	result, err := etcdflags.Parse(args, env, set, func(map[string]string) {})
	w.check(err)
	result.Configure(&parsed.Server.Node)
	_, err = config.Load(set, env)
	w.check(err)
}

// approveIfAsked follows the advice that a node needs approval. With etcd's flags, each new member does.
func (w *world) approveIfAsked() {
	if !w.variant.etcdFlags || strings.Contains(w.awaited, "NotApproved") {
		return
	}
	for _, name := range w.running() {
		for _, r := range w.hosts[name].server.Why() {
			for _, m := range printedCommand.FindAllStringSubmatch(r.WayOut, -1) {
				if args, ok := strings.CutPrefix(m[1], "muster approve "); ok && r.Code == reasoncode.NotApproved {
					_, _ = w.try(name, "approve "+args) // it is asked for again after a failure
				}
			}
		}
	}
}
