package typed

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/musterhq/muster/statemachine"
)

// The compiler needs about a second for each combination of types with which a test instantiates a Replica or a
// machine. The helpers in this file instantiate at most a program, which is much cheaper. Prefer them for a type that
// a test only saves, decodes or hashes.

func programOf[S, C any](t testing.TB, opt Options) *program[S, C, int] {
	t.Helper()
	p, err := newProgram(func(*S, C, Info) (int, error) { return 0, nil }, opt)
	if err != nil {
		t.Fatal(err)
	}
	p.replayStarts.Store(&[]resultHashes{{}})
	return p
}

// captureOf returns the state as if a machine had captured it.
func captureOf[S any](t testing.TB, state *S, opt Options) *captured[S, int, int] {
	t.Helper()
	return &captured[S, int, int]{program: programOf[S, int](t, opt), contents: contents[S, int]{state: state}}
}

// savedIn returns a snapshot of c in the given format. Only tests write format 1.
func savedIn[S any](t testing.TB, format int, c *captured[S, int, int]) []byte {
	t.Helper()
	if format == format2 {
		return saved(t, c)
	}
	encode := json.Marshal
	if c.program.states.codec != nil {
		encode = c.program.states.encode
	}
	state, err := encode(c.contents.state)
	if err != nil {
		t.Fatal(err)
	}
	b := bytes.NewBuffer(append(appendUvarints([]byte(snapshotMagic), format1), c.program.head(&c.contents)...))
	c.contents.keys.write(b)
	return appendBytes(b.Bytes(), state)
}

// decodeAs returns the state in a snapshot. Unlike loadAs, it doesn't build derived fields.
func decodeAs[S any](t testing.TB, snapshot []byte, opt Options) (*S, error) {
	t.Helper()
	c, err := programOf[S, int](t, opt).load(bytes.NewReader(snapshot))
	return c.state, err
}

// summaryOf returns the hashes of a state that has no Clone method.
func summaryOf[S any](t *testing.T, state S) statemachine.Summary {
	t.Helper()
	s, err := programOf[S, int](t, Options{}).summarize(&contents[S, int]{state: &state}, pauseBudget)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func stateHash[S any](t *testing.T, state S) uint64 { return summaryOf(t, state).Sum }

func digestOf[C any](t *testing.T, command C) uint64 {
	return programOf[int, C](t, Options{}).digest(&command, nil)
}
