package statehash

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/statemachine"
)

// Summarize returns a function that hashes each part of m's state as of the last Apply. It returns nil if m doesn't
// support that; see [statemachine.Summarizer].
func Summarize(m statemachine.Machine) func() (statemachine.Summary, error) {
	s, ok := m.(statemachine.Summarizer)
	if !ok {
		return nil
	}
	finish := s.Summarize()
	if finish == nil {
		return nil
	}
	return func() (statemachine.Summary, error) {
		summary, err := finish()
		if summary.Method == "" && !summary.Compatible {
			summary.Method = "unnamed" // the empty method is that of a plain Hasher
		}
		return summary, err
	}
}

// SumOnly returns a function that hashes state, and returns a Summary that holds only the overall hash.
func SumOnly(state statemachine.Hasher) func() (statemachine.Summary, error) {
	return func() (statemachine.Summary, error) {
		sum, err := state.Hash()
		return statemachine.Summary{Sum: sum}, err
	}
}

// sameMethod reports whether the state hashes in a and b were computed in the same way.
func sameMethod(a, b statemachine.Summary) bool {
	return a.Method == b.Method || a.Method == "" && b.Compatible || b.Method == "" && a.Compatible
}

func toWire(index uint64, s statemachine.Summary) wire.StateHash {
	return wire.StateHash{Index: index, Sum: s.Sum, Method: s.Method, Compatible: s.Compatible}
}

// Paths lists parts of a state, such as "state.Jobs[].Owner".
type Paths []string

// String lists the first few paths.
func (p Paths) String() string {
	const shown = 5
	if len(p) > shown {
		return strings.Join(p[:shown], ", ") + " and others"
	}
	return strings.Join(p, ", ")
}

// wholeState is the entry in [Paths] for a difference that can't be attributed to any part of the state.
const wholeState = "the state"

// Comparison is the result of [Compare].
type Comparison struct {
	Compared  bool  // at least one pair of hashes was compared
	Different Paths // the parts that are known to differ
	Uncertain Paths // the parts whose hashes differ, possibly because the new version hashes in another way
	Skipped   Paths // the parts that have no hash, or whose method has changed
}

// Compare compares the hashes of a replayed state with those that were saved at the same log index. upgraded says
// whether the application version or the program's features have changed in between.
func Compare(saved, replayed statemachine.Summary, upgraded bool) Comparison {
	var c Comparison
	c.addParts("", statemachine.HashPart{Parts: saved.Parts}, statemachine.HashPart{Parts: replayed.Parts}, upgraded)
	switch {
	case !sameMethod(saved, replayed), upgraded && c.Compared:
		return c
	case len(c.Different) > 0 && len(c.Skipped) > 0: // Sum doesn't cover the whole state, so it excuses nothing
	case saved.Sum == replayed.Sum:
		return Comparison{Compared: true, Skipped: c.Skipped}
	case upgraded && len(c.Skipped) > 0: // the changed methods of the parts explain the other sum
		return c
	case len(c.Different) == 0:
		c.addDifference(wholeState, upgraded)
	}
	return c
}

// addParts compares the saved and replayed hashes of the state's parts below path, and records the differences in c.
func (c *Comparison) addParts(path string, saved, replayed statemachine.HashPart, upgraded bool) {
	for _, part := range replayed.Parts {
		name := path + "." + part.Name
		if path == "" || part.Name == "[]" {
			name = path + part.Name
		}
		sameName := func(p statemachine.HashPart) bool { return strings.EqualFold(p.Name, part.Name) }
		i := slices.IndexFunc(saved.Parts, func(p statemachine.HashPart) bool { return sameName(p) && p.Method == part.Method })
		var earlier statemachine.HashPart
		switch {
		case i >= 0 && !part.Unknown && !saved.Parts[i].Unknown:
			earlier = saved.Parts[i]
			c.Compared = c.Compared || part.Sum != 0 || len(part.Parts) == 0
		case part.Unknown || slices.ContainsFunc(saved.Parts, sameName):
			c.Skipped = append(c.Skipped, name)
			continue
		case replayed.NewPartsEmpty:
			part.NewPartsEmpty = true // the part is compared with an empty one, at every depth
		default:
			continue
		}
		if part.Sum != earlier.Sum {
			// A new part (i < 0) has no saved hash, and is expected to be empty and hash to 0. But a custom hash of an
			// empty value may be nonzero, so treat that mismatch as inconclusive, as after an upgrade.
			c.addDifference(name, (part.Versioned || earlier.Versioned) && (upgraded || i < 0))
		}
		c.addParts(name, earlier, part, upgraded)
	}
}

func (c *Comparison) addDifference(path string, uncertain bool) {
	c.Compared = true
	if uncertain {
		c.Uncertain = append(c.Uncertain, path)
	} else {
		c.Different = append(c.Different, path)
	}
}
