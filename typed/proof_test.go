package typed

import (
	"bytes"
	"encoding/json"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/node/statehash"
	"github.com/musterhq/muster/statemachine"
)

func TestUpgradeComparesNilAndLargeFields(t *testing.T) {
	type state struct {
		P *inner
		L []int
	}
	long := make([]int, pauseBudget+2)
	for want, states := range map[string][2]state{
		"state.P.A":             {{P: &inner{1}}, {}},
		"a sample of the state": {{L: long}, {L: long[1:]}},
	} {
		c := statehash.Compare(summaryOf(t, states[0]), summaryOf(t, states[1]), true)
		if c.Different.String() != want || slices.Contains(c.Skipped, "state.L") != (states[0].L != nil) {
			t.Errorf("got %+v, want a difference in %s", c, want)
		}
	}
}

// limited has a limit that comes from a flag of the process.
type limited struct {
	items []int
	limit int
}

func (l *limited) MarshalJSON() ([]byte, error)    { return json.Marshal(l.items) }
func (l *limited) UnmarshalJSON(data []byte) error { return json.Unmarshal(data, &l.items) }

func TestPrivateMemoryIsNotHashedButReported(t *testing.T) {
	warnings, err := programOf[limited, int](t, Options{}).Check()
	if stateHash(t, limited{limit: 1}) != stateHash(t, limited{limit: 2}) || len(warnings) != 1 || err != nil {
		t.Errorf("want equal hashes and one warning; got %q, %v", warnings, err)
	}
}

type customer struct {
	ID    int
	Login struct{ User, password string }
}

func (c customer) Equal(other customer) bool { return c.ID == other.ID }
func (c customer) Hash() uint64              { return uint64(c.ID) }

func TestMethodsOfAPlainRecordAreNoProof(t *testing.T) {
	state := []customer{{ID: 1}}
	state[0].Login.password = "secret"
	err := captureOf(t, &state, Options{Codec: gobCodec{}}).Save(io.Discard)
	wantError(t, err, statemachine.ErrUnsavable, "Login.password: ")
}

type forgetting map[int]int

func (f *forgetting) Clone() *forgetting { return new(forgetting(numbers(len(*f)))) }

func TestCloneThatDiffersInOneEntryIsNeitherSavedNorHashed(t *testing.T) {
	state := forgetting(numbers(4 * cloneSample))
	state[7] = -1
	m := cloningMachine[forgetting, int, int]{holding(t, &state, Options{})}
	if got, err := loadAs[forgetting](t, saved(t, m.Capture()), Options{}); err != nil || (*got)[7] != -1 {
		t.Errorf("got %d, %v", (*got)[7], err)
	}
	_, err := m.Summarize()()
	wantError(t, err, statemachine.ErrUnsavable, "Clone")
}

type doubling struct {
	A     int
	twice int `typed:"derived"`
}

func (d *doubling) Rebuild() { d.twice = 2 * d.A }

// The earlier program would serve with the field empty.
func TestProgramThatStoresADerivedFieldRefusesTheSnapshot(t *testing.T) {
	snapshot := saved(t, captureOf(t, &doubling{1, 2}, Options{}))
	_, err := decodeAs[struct{ A, Twice int }](t, snapshot, Options{})
	wantError(t, err, nil, "Twice: the program that wrote the data derives")
	if got, err := decodeAs[inner](t, snapshot, Options{}); err != nil || got.A != 1 {
		t.Errorf("a program without the field got %v, %v", got, err)
	}
	var printed strings.Builder
	if err := Print(&printed, bytes.NewReader(snapshot)); err != nil || !strings.Contains(printed.String(), `{"A":1}`) {
		t.Errorf("printed %s, %v", &printed, err)
	}
}

// After a restart, the replay begins at the last snapshot that was written.
func TestFailedWritesKeepTheResultHashesOfTheLastSnapshot(t *testing.T) {
	m := newCounts(t, Options{})
	for i := range 4 {
		want(t, m, inSession(uint64(i+1), "a"), i+1, nil)
		wantError(t, m.Save(failingWriter{}), io.ErrShortWrite, "")
	}
	if starts := *m.replayStarts.Load(); len(starts) != 1 || starts[0].after != 0 {
		t.Errorf("got %+v", starts)
	}
}
