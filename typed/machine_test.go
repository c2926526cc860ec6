package typed

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

type counts struct {
	Counts map[string]int
	Last   time.Time
}

func (c *counts) Clone() *counts { return &counts{maps.Clone(c.Counts), c.Last} }

type count struct{ Name string }

func (c count) MinVersion() int { return map[string]int{"new": 2}[c.Name] }

func (c *counts) apply(command count, info Info) (int, error) {
	switch command.Name {
	case "unknown":
		return 0, ErrUnknownCommand
	case "panic":
		panic("a bug")
	case "no leader":
		return 0, errors.New(muster.ErrNotLeader.Error())
	}
	c.Counts[command.Name]++
	c.Last = info.Time
	return c.Counts[command.Name], nil
}

func newReplica[S, C, R any](t testing.TB, apply func(*S, C, Info) (R, error), opt Options) *Replica[S, C, R] {
	t.Helper()
	opt.Logger = cmp.Or(opt.Logger, slog.New(slog.DiscardHandler))
	r, err := New(apply, &opt)
	if err != nil {
		t.Fatal(err)
	}
	r.machine.session = 1
	return r
}

func newCounts(t testing.TB, opt Options) *machine[counts, count, int] {
	return newReplica(t, (*counts).apply, opt).machine
}

func named(name string) []byte { return fmt.Appendf(nil, `{"Name":%q}`, name) }

func inSession(number uint64, name string) envelope {
	return envelope{kind: kindSession, session: 1, number: number, command: named(name)}
}

func withKey(key byte, at time.Duration) envelope {
	return envelope{kind: kindKey, key: keyHash{key}, time: int64(at), window: time.Hour, maxKeys: 100, command: named(fmt.Sprint(key))}
}

var errStop = errors.New("the member stops")

// run applies e, and returns what its caller would get, or errStop.
func run[S, C, R any](m *machine[S, C, R], e envelope) (zero R, err error) {
	switch r := m.Apply(e.encode()).(type) {
	case nil:
		return zero, nil
	case outcome[R]:
		return m.result(r)
	case *heldEntry:
		return zero, errPaused
	case error:
		return zero, r
	}
	return zero, errStop
}

func want(t *testing.T, m *machine[counts, count, int], e envelope, result int, err error) {
	t.Helper()
	if got, gotErr := run(m, e); got != result || !errors.Is(gotErr, err) {
		t.Errorf("%s: got %d, %v; want %d, %v", e.command, got, gotErr, result, err)
	}
}

func saved(t testing.TB, s statemachine.Saver) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := s.Save(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func hashOf(t testing.TB, h any) uint64 {
	t.Helper()
	sum, err := h.(statemachine.Hasher).Hash()
	if err != nil {
		t.Fatal(err)
	}
	return sum
}

// randomEnvelope returns a command that is often a repetition of an earlier one.
func randomEnvelope(random *rand.Rand, i int) envelope {
	e := withKey(byte(random.IntN(30)), 0)
	e.maxKeys, e.digest = 10+random.IntN(3), random.Uint64N(8)/7
	if random.IntN(2) == 0 {
		e = inSession(uint64(i/50+random.IntN(3)), []string{"a", "b", "unknown", "panic"}[random.IntN(4)])
		e.session, e.slot = random.Uint64N(2)*random.Uint64N(1000)+1, random.IntN(4)
	}
	e.time, e.retryAfter = int64(i+random.IntN(100))*int64(time.Minute), random.Uint64N(2)*random.Uint64N(uint64(i+1))
	return e
}

func TestMachineContract(t *testing.T) {
	mustertest.TestMachine(t, mustertest.MachineTest{
		New: func() statemachine.Machine { return newReplica(t, (*counts).apply, Options{}).Machine() },
		Command: func(i int) []byte {
			e := withKey(byte(i), time.Duration(i))
			if i%2 == 0 {
				e = inSession(uint64(i+1), "a")
			}
			return e.encode()
		},
	})
}

func TestMemberThatLoadsSnapshotsBehavesLikeOneThatDoesNot(t *testing.T) {
	beforeState := func(snapshot []byte) []byte { // the state has a map, which is saved in any order
		head, _, _ := bytes.Cut(snapshot, []byte("Counts"))
		return head
	}
	for seed := range depth.Pick[uint64](3, 300) {
		random := rand.New(rand.NewPCG(seed, 0))
		steady, restarted := newCounts(t, Options{}), newCounts(t, Options{})
		var copied statemachine.Saver
		var snapshot []byte
		var hash uint64
		for i := range 1000 {
			e := randomEnvelope(random, i)
			if a, b := fmt.Sprint(run(steady, e)), fmt.Sprint(run(restarted, e)); a != b {
				t.Fatalf("seed %d, command %d: results %s and %s", seed, i, a, b)
			}
			if random.IntN(20) > 0 {
				continue
			}
			if copied != nil && (!bytes.Equal(beforeState(saved(t, copied)), beforeState(snapshot)) || hashOf(t, copied) != hash) {
				t.Fatalf("seed %d, command %d: later commands have changed a captured state", seed, i)
			}
			copied, snapshot, hash = cloningMachine[counts, count, int]{steady}.Capture(), saved(t, restarted), hashOf(t, steady)
			restarted = newCounts(t, Options{})
			if err := restarted.Load(bytes.NewReader(snapshot)); err != nil || hashOf(t, restarted) != hash {
				t.Fatalf("seed %d, command %d: the hash differs after Load, %v", seed, i, err)
			}
		}
		if c := steady.contents; len(c.sessions.byID) != maxSessions || c.keys.records.len() > 12 {
			t.Errorf("seed %d: %d sessions and %d keys", seed, len(c.sessions.byID), c.keys.records.len())
		}
	}
}

func TestSlotAppliesEachNumberOnce(t *testing.T) {
	m := newCounts(t, Options{})
	want(t, m, inSession(1, "a"), 1, nil)
	want(t, m, inSession(1, "a"), 1, nil)
	want(t, m, inSession(3, "a"), 2, nil)
	want(t, m, inSession(2, "a"), 0, errForgotten)

	for id := range uint64(maxSessions) {
		e := inSession(1, "b")
		e.session = 100 + id
		want(t, m, e, 0, nil)
	}
	retry := inSession(3, "a")
	retry.retryAfter = 2
	want(t, m, retry, 0, errForgotten)
	retry.number, retry.retryAfter = 4, 3
	want(t, m, retry, 3, nil)
}

func TestKeysExpireAfterTheWindow(t *testing.T) {
	m := newCounts(t, Options{})
	for at := time.Duration(0); at <= time.Hour; at += time.Minute {
		want(t, m, withKey(1, at), 1, nil)
	}
	for at := time.Hour; at < 2*time.Hour; at += time.Minute {
		want(t, m, withKey(2, at), 1, nil)
	}
	retry := withKey(1, 2*time.Hour)
	retry.retryAfter = 1
	want(t, m, retry, 0, errForgotten)
	want(t, m, withKey(1, 2*time.Hour), 2, nil)
}

func TestWrongClockNeitherExpiresKeysNorTurnsTimeBack(t *testing.T) {
	const year = 365 * 24 * time.Hour
	m := newCounts(t, Options{})
	want(t, m, withKey(1, 0), 1, nil)
	for at := time.Duration(0); at <= time.Hour; at += time.Minute {
		want(t, m, withKey(2, year+at), 1, nil)
		want(t, m, withKey(1, at), 1, nil)
	}
	want(t, m, withKey(3, time.Hour), 1, nil)
	if got := m.contents.state.Last; !got.Equal(time.Unix(0, int64(year+time.Hour))) {
		t.Errorf("the time is %v", got)
	}
}

func TestKeyOutlivesItsResult(t *testing.T) {
	small, large := newCounts(t, Options{MaxResultBytes: 6}), newCounts(t, Options{})
	for key := range byte(3) {
		want(t, small, withKey(key, 0), 1, nil)
		want(t, large, withKey(key, 0), 1, nil)
	}
	want(t, small, withKey(0, 0), 0, ErrResultLost)
	want(t, small, withKey(1, 0), 1, nil)
	if hashOf(t, small) != hashOf(t, large) {
		t.Error("members with different limits differ")
	}
}

func TestResultThatCannotBeEncodedIsLost(t *testing.T) {
	m := newReplica(t, func(*struct{}, count, Info) ([]panicking, error) { return []panicking{{n: 1}}, nil }, Options{}).machine
	if _, err := run(m, inSession(1, "a")); !errors.Is(err, ErrResultLost) {
		t.Errorf("got %v", err)
	}
}

type panicking struct {
	oneWay
	n int
}

func (panicking) MarshalJSON() ([]byte, error) { panic("a bug") }

func TestCopyOfARejectionIsNoErrorOfMuster(t *testing.T) {
	m := newCounts(t, Options{})
	for range 2 {
		if _, err := run(m, inSession(1, "no leader")); !errors.Is(err, ErrRejected) || errors.Is(err, muster.ErrNotLeader) {
			t.Errorf("got %v", err)
		}
	}
}

func TestMemberStopsOnlyAtCommandsThatOthersHaveApplied(t *testing.T) {
	for _, c := range []struct {
		program, version int
		command          string
		err              error
	}{
		{1, 0, `{"Name":"unknown"}`, ErrUnknownCommand},
		{2, 0, `{"Name":"unknown"}`, errStop},
		{1, 0, `{"Name":"panic"}`, ErrPanicked},
		{2, 0, `{"Name":"panic"}`, errStop},
		{1, 1, `{"Name":"new"}`, ErrUnknownCommand},
		{2, 2, `{"Name":"a"}`, errStop},
		{2, 1, `{"Name":"a"}`, nil},
		{2, 1, `{"Name":"a","A":null,"B":0,"C":"","D":[],"E":{"F":false,"T":"0001-01-01T00:00:00Z"}}`, nil},
		{2, 1, `{"Name":"a","E":{"F":true}}`, errStop},
		{2, 1, `{"Name":"a","IDs":[0,1]}`, errStop},
		{2, 1, `{"Name":7}`, errStop},
	} {
		e := inSession(1, "")
		e.program, e.version, e.command = c.program, c.version, []byte(c.command)
		m := newCounts(t, Options{AppVersion: 1})
		_, err := run(m, e)
		if errors.Is(err, errPaused) {
			applied := report{kind: kindReport, first: 1, last: 1}
			_, err = run(m, *applied.envelope())
		}
		if !errors.Is(err, c.err) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
	later := []byte{0, 0, 0, 0, format2 + 1}
	if err := new(envelope).decode(withChecksum(later)); !errors.Is(err, errLaterFormat) {
		t.Errorf("a later format: %v", err)
	}
}

func withChecksum(data []byte) []byte {
	if len(data) >= 4 {
		binary.BigEndian.PutUint32(data, crc32.Checksum(data[4:], castagnoli))
	}
	return data
}

func TestOldMemberLoadsASnapshotUntilANewFieldIsUsed(t *testing.T) {
	type countsV2 struct {
		Counts map[string]int
		Last   time.Time
		Notes  map[string]string
	}
	v2 := newReplica(t, func(*countsV2, count, Info) (int, error) { return 0, nil }, Options{AppVersion: 2}).machine
	load := func(version int) error {
		return newCounts(t, Options{AppVersion: version}).Load(bytes.NewReader(saved(t, v2)))
	}
	if err := load(1); err != nil {
		t.Errorf("the field is unused: %v", err)
	}
	v2.contents.state.Notes["a"] = "b"
	if err := load(1); err == nil || !strings.Contains(err.Error(), "Notes") {
		t.Errorf("the field is used: %v", err)
	}
	if err := load(3); err == nil || !strings.Contains(err.Error(), "Notes") {
		t.Errorf("a later version has removed the field: %v", err)
	}
	clear(v2.contents.state.Notes)
	v2.contents.version = 2
	if err := load(1); err == nil || !strings.Contains(err.Error(), "version 2") {
		t.Errorf("version 2 is in effect: %v", err)
	}
}

// gobCodec doesn't keep empty maps, and writes maps in any order.
type gobCodec struct{}

func (gobCodec) Marshal(v any) ([]byte, error) {
	var b bytes.Buffer
	err := gob.NewEncoder(&b).Encode(v)
	return b.Bytes(), err
}

func (gobCodec) Unmarshal(data []byte, v any) error {
	return gob.NewDecoder(bytes.NewReader(data)).Decode(v)
}

func TestCodec(t *testing.T) {
	m, loaded := newCounts(t, Options{Codec: gobCodec{}}), newCounts(t, Options{Codec: gobCodec{}})
	var e envelope
	for key := range byte(20) {
		e = withKey(key, 0)
		m.encodeCommand(&e, &count{string([]byte{0xff, key})})
		want(t, m, e, 1, nil)
	}
	if err := loaded.Load(bytes.NewReader(saved(t, m))); err != nil || hashOf(t, loaded) != hashOf(t, m) {
		t.Errorf("the hash differs after Load, %v", err)
	}
	want(t, loaded, e, 1, nil)
}

// oneWay can be encoded, but not decoded.
type oneWay struct{}

func (*oneWay) UnmarshalJSON([]byte) error { return errors.New("invalid") }

func TestCommandThatWouldStopAllMembersIsNotSubmitted(t *testing.T) {
	r := newReplica(t, func(*struct{}, oneWay, Info) (int, error) { return 0, nil }, Options{})
	if _, err := r.Submit(t.Context(), oneWay{}); err == nil || !strings.Contains(err.Error(), "invalid") {
		t.Errorf("got %v", err)
	}
}

// The formats are in users' logs and snapshots.
func TestFormatsStay(t *testing.T) {
	m := newCounts(t, Options{AppVersion: 3})
	a, b := inSession(1, "a"), withKey(7, 9)
	b.digest = m.digest(&count{"7"}, nil)
	b.program, b.version, b.retryAfter = 3, 2, 1
	want(t, m, a, 1, nil)
	want(t, m, b, 1, nil)
	zeros := func(n int) string { return string(make([]byte, n)) }
	key := "\a" + zeros(15) + "\x9f\xc9\xbd!\x1d\xd1N\xbc" // with the digest
	for _, c := range []struct {
		got  []byte
		want string
	}{
		{a.encode(), "\x8f\xfb\x1e\x13\x01\x01" + zeros(18) + "\x01\x00\x01" + `{"Name":"a"}`},
		{b.encode(), "\xf7\xd3x\f\x01\x02\x03\x02" + zeros(7) + "\t\x01" + key + "\x80\xc0\xe2\x85\xe3hd" + `{"Name":"7"}`},
	} {
		if string(c.got) != c.want {
			t.Errorf("got %+q, want %+q", c.got, c.want)
		}
	}
	inFormat1 := "musttyped\x01\x03\x02\x02\t\x00\x01\x01\x01\x01\x01\x02\x011\x00\t\t\x01" + key + "\x02\t\x02\x011@" +
		`{"Counts":{"7":1,"a":1},"Last":"1970-01-01T00:00:00.000000009Z"}`
	// The second round loads what the first has saved: format 2, with the stored results still in JSON.
	for snapshot, round := []byte(inFormat1), 1; round <= 2; round++ {
		loaded := newCounts(t, Options{AppVersion: 3})
		if err := loaded.Load(bytes.NewReader(snapshot)); err != nil || hashOf(t, loaded) != hashOf(t, m) {
			t.Fatalf("round %d: the hash differs after Load, %v", round, err)
		}
		want(t, loaded, a, 1, nil)
		want(t, loaded, b, 1, nil)
		snapshot = saved(t, loaded)
	}
}

func FuzzCommand(f *testing.F) {
	random := rand.New(rand.NewPCG(1, 0))
	for i := range 100 {
		e := randomEnvelope(random, i)
		data := e.encode()
		data[random.IntN(len(data))] = byte(random.Uint32())
		f.Add(data[:len(data)-random.IntN(2)*random.IntN(len(data))])
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		m := newCounts(t, Options{})
		sealed := withChecksum(bytes.Clone(data))
		if !bytes.Equal(data, sealed) && m.Apply(data) != errMalformed {
			t.Error("a command with a wrong checksum is not ignored")
		}
		m.Apply(sealed)
		m.Apply(sealed)
		if m.contents.seq > 1 && sealed[5] == kindSession {
			t.Error("applied twice")
		}
		if m.isPaused() {
			return
		}
		if err := newCounts(t, Options{}).Load(bytes.NewReader(saved(t, m))); err != nil {
			t.Error(err)
		}
	})
}

func FuzzSnapshot(f *testing.F) {
	random, m := rand.New(rand.NewPCG(1, 0)), newCounts(f, Options{})
	for i := range 100 {
		run(m, randomEnvelope(random, i))
		data := saved(f, m)
		if i%2 == 0 {
			c := captureOf(f, m.contents.state, Options{})
			c.contents = m.contents
			data = savedIn(f, format1, c)
		}
		if _, err := m.load(bytes.NewReader(data[:random.IntN(len(data))])); err == nil {
			f.Error("an incomplete snapshot was loaded")
		}
		data[random.IntN(len(data))] = byte(random.Uint32())
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		m, again := newCounts(t, Options{}), newCounts(t, Options{})
		if m.Load(bytes.NewReader(data)) != nil {
			return
		}
		if err := again.Load(bytes.NewReader(saved(t, m))); err != nil || hashOf(t, again) != hashOf(t, m) {
			t.Errorf("the hash differs after Save and Load, %v", err)
		}
		random := rand.New(rand.NewPCG(2, 0))
		for i := range 20 {
			run(m, randomEnvelope(random, i))
		}
	})
}

func TestEncodedCommandsReachApply(t *testing.T) {
	var infos []Info
	r, err := New(func(sum *int, add int, info Info) (int, error) {
		*sum, infos = *sum+add, append(infos, info)
		return *sum, nil
	}, &Options{AppVersion: 2})
	if err != nil {
		t.Fatal(err)
	}
	entries := []statemachine.Entry{{Index: 2, Command: r.Encode(0, 3)}, {Index: 2, Command: r.Encode(1, 4)}}
	if _, err := r.Machine().Apply(2, entries); err != nil {
		t.Fatal(err)
	}
	r.ReadStale(func(sum *int) {
		if *sum != 7 || infos[1].Version != 2 || infos[1].Time.Sub(infos[0].Time) != time.Minute {
			t.Errorf("got the sum %d from %v", *sum, infos)
		}
	})
}

type (
	takenError  struct{ Owner string }
	hiddenError struct{ owner string }
)

func (e *takenError) Error() string { return e.Owner }
func (e hiddenError) Error() string { return e.owner }

func TestRetryKeepsTheTypeOfAnError(t *testing.T) {
	reject := func(*int, count, Info) (int, error) {
		return 0, fmt.Errorf("%w, %w", &takenError{"a"}, hiddenError{"b"})
	}
	m := newReplica(t, reject, Options{}).machine
	for _, after := range []string{"nothing", "a retry", "a snapshot"} {
		if after == "a snapshot" {
			m.Load(bytes.NewReader(saved(t, m)))
		}
		_, err := run(m, inSession(1, "a"))
		if taken, ok := errors.AsType[*takenError](err); !ok || taken.Owner != "a" {
			t.Errorf("after %s: got %v", after, taken)
		}
		if hidden, _ := errors.AsType[hiddenError](err); hidden.owner != "b" {
			t.Errorf("after %s: got %+v", after, hidden)
		}
	}
}

func TestDismissalIsNoticedAfterASnapshot(t *testing.T) {
	m := newCounts(t, Options{AppVersion: 2})
	for i, name := range []string{"unknown", "a"} {
		e := inSession(uint64(i+1), name)
		e.program, e.awaitsReport = 2, true
		run(m, e)
	}
	m.Load(bytes.NewReader(saved(t, cloningMachine[counts, count, int]{m}.Capture())))
	want(t, m, *(&report{kind: kindDismiss, first: 1, last: 1}).envelope(), 0, nil)
	want(t, m, *(&report{kind: kindDismiss, first: 2, last: 2}).envelope(), 0, errStop)
}
