package advice

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/messages"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/internal/wording"
)

// adviceCase is a situation in which muster gives advice, with the steps that the advice names.
type adviceCase struct {
	keys   string       // the names of the advice in package diagnose, separated by spaces
	at     string       // the host that shows it; "" if create sets world.at
	create func(*world) // creates the situation
	steps  steps
}

// steps maps words of the advice to a function that does what they say. Each step is tried in
// a new world, and must end the wait by itself. If the function is nil, the words are the
// beginning of a command, which is run as printed, or they say to wait.
type steps map[string]func(*world)

func TestMain(m *testing.M) {
	useWording(wording.Serve)
	ramdisk.Use()
	debug.SetGCPercent(400) // the heap is small, so the default collects all the time
	goleak.VerifyTestMain(m)
}

func adviceCases() []adviceCase {
	return slices.Concat(foundingAdvice, silentAdvice, joiningAdvice, memberAdvice, refusalAdvice, networkAdvice, connectionAdvice,
		duplicateAdvice,
		alarmAdvice, requestAdvice, descriptorAdvice, diskAdvice, logAdvice, doubtAdvice, witnessAdvice, recoveryAdvice,
		copiesAdvice, witnessTokenAdvice, certificateAdvice, settingsAdvice)
}

// TestAdviceEndsTheWait creates each situation and takes each step. Afterwards the reason must
// be gone, and all nodes must serve the data that the cluster had.
func TestAdviceEndsTheWait(t *testing.T) {
	depth.NoRace(t)
	followAll(t, variant{}, func([]string) bool { return true })
}

func (c adviceCase) run(w *world, words string) {
	w.at, w.awaited = c.at, c.keys
	c.create(w)
	codes := w.awaitAdvice(c.keys)
	if !strings.HasPrefix(words, "wait") {
		time.Sleep(3 * time.Second) // the wait must not end without the step
		codes = w.awaitAdvice(c.keys)
	}
	if !strings.Contains(w.advice, w.worded(words)) {
		w.t.Fatalf("the advice does not say %q: %s", words, w.advice)
	}
	for _, m := range readOnlyCommand.FindAllStringSubmatch(w.advice, -1) {
		w.run(w.at, m[1])
	}
	if step := c.steps[words]; step != nil {
		step(w)
	} else if !strings.HasPrefix(words, "wait") {
		w.follow(w.at, words)
	}
	if w.refused != "" {
		w.retry(w.at, w.refused)
		w.stopRemoved()
	}
	w.checkServing()
	for _, name := range w.running() {
		w.until(name+" no longer reports "+c.keys, func() bool {
			return !slices.ContainsFunc(w.why(name), func(r event.Reason) bool { return slices.Contains(codes, r.Code) })
		})
	}
}

var (
	printedCommand  = regexp.MustCompile("`([^`]+)`")
	readOnlyCommand = regexp.MustCompile("`muster (why|status|members|plan)`")
	placeholder     = regexp.MustCompile(`\\\{[^}]+\}`) // after regexp.QuoteMeta
)

// allAdvice holds the messages of package diagnose that give advice, by name.
var allAdvice map[string]messages.Message

// useWording makes servers and tests name settings as the given program does.
func useWording(p wording.Program) {
	wording.SetProgram(p)
	all, err := messages.Read("../../..", p)
	if err != nil {
		panic(err)
	}
	allAdvice = map[string]messages.Message{}
	for _, m := range all {
		if m.WayOut != "" {
			allAdvice[m.Name] = m
		}
	}
}

var flagName = regexp.MustCompile(`--[a-z-]+`)

// worded returns the words of a step with the names that the settings have in this world.
func (w *world) worded(words string) string {
	return flagName.ReplaceAllStringFunc(words, func(flag string) string { return strings.Trim(wording.Expand("{"+flag+"}"), "{}") })
}

// awaitAdvice waits until w.at shows the advice with all the given keys. It sets w.advice, and
// returns the codes of the reasons.
func (w *world) awaitAdvice(keys string) (codes []string) {
	w.t.Helper()
	w.until(w.at+" shows "+keys, func() bool {
		var shown []event.Reason
		if w.refused == "" {
			shown = w.why(w.at)
		} else if _, err := w.try(w.at, w.refused); err != nil {
			w.t.Log(err)
			shown = []event.Reason{{WayOut: err.Error()}}
		}
		codes, w.advice = nil, ""
		for key := range strings.FieldsSeq(keys) {
			i := slices.IndexFunc(shown, func(r event.Reason) bool { return hasAdvice(r, key) })
			if i < 0 {
				return false
			}
			codes = append(codes, shown[i].Code)
			w.advice += shown[i].WayOut + "\n"
		}
		return true
	})
	if strings.Contains(w.advice, "{") {
		w.t.Fatalf("a placeholder is not filled in: %s", w.advice)
	}
	return codes
}

// hasAdvice reports whether r was made from the reason or the advice with the given name.
func hasAdvice(r event.Reason, key string) bool {
	m := allAdvice[key]
	if m.Code != "" && r.Code != "" && r.Code != m.Code {
		return false
	}
	pattern := placeholder.ReplaceAllString(regexp.QuoteMeta(m.WayOut), ".+")
	return regexp.MustCompile(pattern).MatchString(r.WayOut)
}

// follow runs the first command in the advice that begins with prefix. DIR stands for the
// host's data directory. It returns the output.
func (w *world) follow(at, prefix string) string {
	w.t.Helper()
	for _, m := range printedCommand.FindAllStringSubmatch(w.advice, -1) {
		if !strings.HasPrefix(m[1], prefix) {
			continue
		}
		program, args, _ := strings.Cut(m[1], " ")
		if program == "etcdctl" {
			w.etcdctl(args)
			return ""
		}
		return w.run(at, strings.ReplaceAll(args, "DIR", w.path(at)))
	}
	w.t.Fatalf("the advice has no command %q: %s", prefix, w.advice)
	return ""
}

// The following functions return the most common steps.

func starts(hosts string, flags ...string) func(*world) {
	return func(w *world) { w.start(hosts, flags...) }
}

func startsEmpty(hosts string, flags ...string) func(*world) {
	return func(w *world) { w.startEmpty(hosts, flags...) }
}

func startsOld(hosts string, flags ...string) func(*world) {
	return func(w *world) { w.startOld(hosts, flags...) }
}

func stops(hosts string) func(*world)   { return func(w *world) { w.stop(hosts) } }
func rejoins(hosts string) func(*world) { return func(w *world) { w.rejoin(hosts) } }
func repairsNetwork(w *world)           { w.repairNetwork() }

// TestAllAdviceIsFollowed fails if some advice has no test that follows it.
func TestAllAdviceIsFollowed(t *testing.T) {
	// Members give these two to each other during a change of leader or a shutdown. They leave
	// no wait for an operator to end.
	followed := map[string]bool{"NotLeader": true, "NotVoter": true}
	for _, c := range adviceCases() {
		for key := range strings.FieldsSeq(c.keys) {
			followed[key] = true
		}
	}
	for test, keys := range followedElsewhere {
		dir, name, _ := strings.Cut(test, " ")
		files, _ := filepath.Glob(filepath.Join("../../..", dir, "*_test.go"))
		if !slices.ContainsFunc(files, func(file string) bool {
			src, _ := os.ReadFile(file)
			return strings.Contains(string(src), "\nfunc "+name+"(")
		}) {
			t.Errorf("%s has no test %s", dir, name)
		}
		for key := range strings.FieldsSeq(keys) {
			followed[key] = true
		}
	}
	for key := range followed {
		if allAdvice[key].WayOut == "" {
			t.Errorf("there is no advice %s", key)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(allAdvice)) {
		if !followed[key] {
			t.Errorf("no test follows the advice of %s: add an adviceCase, or name the test in followedElsewhere", key)
		}
	}
}

// followedElsewhere maps the directory and name of a test to the advice that it follows.
var followedElsewhere = map[string]string{
	"server/cli/advice TestCheck": "NotChecked NoLeaderResponds MemberSilent MemberBehind NotConnected ChangePlanned " +
		"NeededForQuorum NeededForCopies NeededForData",
	"test/scenario TestRestoredNodeAwaitsASecondVoter": "WritesAwaitVoter",
	"internal/core/membership TestAdviceEndsShortWaits": "Next Stopping AwaitVoters NoQuorum NoLeaderMembership " +
		"ChangePending NoStandbyStop WouldLoseQuorumStop IsLeader",
	"server/internal/testkit/sim TestRepairEndsVoterStuck":        "VoterStuck RepairStuck",
	"server/test/virtual TestNoEmptyClusterBesideItsBackups":      "CheckingTarget BackupsExist",
	"server/test/virtual TestOnlyFoundingWaitsForTheTarget":       "TargetUnknown",
	"server/test/virtual TestClusterRestoresItselfTwice":          "FoundingNeedsOrder AutoRestoring",
	"server/test/virtual TestAutoRestoreWaitsForEveryFounder":     "AutoRestoreAwaitsFounders",
	"server/test/virtual TestAutoRestoreWaitsWhileTheSeriesGrows": "AutoRestoreAwaitsQuiet",
	"server/test/virtual TestForkEndsWhenASeriesIsMovedAway":      "AutoRestoreRefused AutoRestoreWouldFail",

	"server/internal/service/backups TestOutageOfTheTargetLeavesNoGap": "BackupFailing BackupNone BackupFullOverdue BackupChangesOverdue",
	"server/internal/service/backups TestNoPlainTextBesideEncrypted":   "BackupNeedsKey",
	"server/internal/service/backups TestPendingChangesAreBounded":     "BackupGap",
	"server/internal/service/backups TestDamageIsNoticed":              "BackupDamaged",
	"server/internal/service/backups TestALostHoldIsReported":          "BackupHoldLost",
	"server/internal/service/backups TestEachMemberEnforcesItsList":    "BackupNotAllowed",
	"server/internal/service/backups TestConfigurationIsAppliedOnce":   "BackupNotSet",
	"server/internal/service/backups TestLostMountIsAProblem":          "BackupUnwritable",
	"server/internal/service/backups TestForgottenMounts":              "BackupNotShared",
	"server/internal/service/backups TestBackupsThatHaveNotResumed":    "BackupNotResumed",
	"server/test/virtual TestWhyOnAnyMemberNamesTheFlowToRoot":         "RequestsQueued",
	"server/test/virtual TestTopNamesEachKindOfMisbehavingClient":      "ClientHeavy ClientRefused",
	"server TestMemberThatFallsBehindSendsItsClientsAway":              "NotServing",
	"server TestWhyNamesASlowWrite":                                    "WriteSlow",
	"server TestAuditLogRecovers":                                      "AuditFailing",
	"server TestManyLoginsAllSucceed":                                  "PasswordsWaiting",
	"test/process TestJoinNeedsApproval":                               "NotApprovedSelf",
	"test/process TestMigrationKeepsCredentialsSecret":                 "MigrationKeyMissing",
	"test/scenario TestMajorityWithDamagedSnapshots":                   "DamageNeedsSnapshot",
	"test/scenario TestDamagedLogIsKeptUntilAQuorumAgrees":             "PeerDamaged",
	"test/scenario TestRecoverRejoinsWhenTheSurvivorRuns":              "Rejoining",
	"test/scenario TestOnlyMemberKeepsTheLastCopy":                     "DataDamaged",
	"test/scenario TestAnyDamageHeals":                                 "DataDamagedRepairable DamageRepairing",
	"test/scenario TestDamageIsNotSent":                                "DamageRepaired",
	"test/scenario TestNodeWithoutAValidTokenIsToldWhy":                "TLSToken",
	"test/scenario TestRunningClusterMovesToTLS":                       "TLSPending",
	"test/scenario TestRunningClusterMovesToTheToken":                  "TokenPending",
	"test/scenario TestMemberWithAnUnknownToken":                       "TokenUnknown",
	"test/scenario TestOnlyMemberLosesItsKeyring":                      "TokenUnknownLocked",
	"internal/network/transport TestWrongClockIsNamed":                 "TLSClock",
	"test/scenario TestSlowMachineRefusesEarly":                        "ApplySlow",
	"test/scenario TestDifferenceOutlastsMissedRounds":                 "StateDiffersUndecided",
	"test/scenario TestDifferingMemberSaysThatComparisonsAreOff":       "StateDiffersNotCompared",
	"test/scenario TestDifferingStateIsNamed":                          "StateDiffers",
	"test/scenario TestBackupReplacesDifferingStates":                  "StateDiffersNoMajority",
	"test/scenario TestClockThatIsAheadIsNotUsed":                      "ClockOutvoted",
	"test/scenario TestClocksWhileMembersAreDown":                      "ClockUnchecked",
	"test/scenario TestOnlyMemberDelaysAJump":                          "ClockJumped",
	"test/scenario TestTimeOfAllClocksIsUsed":                          "TimeAhead",
	"test/scenario TestChangedApplyIsRefused":                          "ReplayDiffersStopped",
	"test/scenario TestOnlyAChangedProgramIsRefused":                   "ReplayDiffers",
	"test/scenario TestStateThatFillsTheDisksCanBeDeleted":             "DiskReserveSnapshot",
	"test/scenario TestCommandsAreRefusedWhileInodesAreShort":          "DiskReserveFewInodes",
	"test/scenario TestCorrectedProgramRecoversFromFullDisks":          "DiskReserveUnsavable",
	"test/scenario TestSlowTransferUnderLoadFitsTheDisks":              "DiskReserveSending",
	"test/process TestOrchestratorStopsNoTask":                         "RefusedProgram",
	"test/scenario TestRequiredFeature":                                "RefusedFeature",
	"server/cli TestMigrationAdvice":                                   "Migrating MigratingCopying MigrationAborted MigrationDiffers",
	"server/cli/advice TestAdviceAboutTheStateMachine":                 "ApplyStalled Stopped",
	"server/cli/advice TestFullDiskIsNotCalledStalled":                 "NotServingRecovered",
	"server/cli/advice TestSplitVoteEndsByItself":                      "VoteSplit",
	"server/cli/advice TestAdviceAboutWrongIDs":                        "UnknownMember AlreadyRemoved",
	"test/process TestRestoreOnEveryMachine":                           "RestoreWaitsForSeed",
	"test/process TestRestoreWithExpect":                               "WaitingForRestoredNode",
	"test/process TestRestoreOfDifferentData":                          "ConflictSnapshotsDiffer",
	"test/process TestRestoreWhileOldMembersRun":                       "ConflictRestoredNode",
	"test/process TestForceNewOnTwoMembers":                            "ConflictReformedTwice ConflictReformedTwiceWaits",
	"test/process TestDifferingMemberIsReportedByDefault":              "DataDiffers",
	"internal/core/formation TestRestoredNodeIsRemembered":             "RestoredNodeMissing",
	"internal/core/formation TestAcceptedGenesisBlocksRestore":         "RestoreBlocked",
	"internal/core/formation TestConflictingGeneses":                   "AcceptedGenesisBlocksSeveral",
}
