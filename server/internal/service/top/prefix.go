package top

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

const (
	// prefixLevels is the maximum depth of a key prefix. For example, /registry/events/ has two levels.
	prefixLevels = 2
	// minShare is the fraction of its parent's load that a key prefix needs to get its own row in a report. Heavier
	// siblings are subtracted from that load first. Prefixes below the threshold are folded into the parent's row, so
	// that writes to /jobs/ID/state aren't scattered over thousands of rows too small to list.
	minShare = 0.05
)

// prefixOf truncates key to the given number of path levels. The result may be empty. Levels are separated by slashes,
// ignoring a leading one. Without slashes, other punctuation is used; failing that, the key is cut before its first
// digit.
func prefixOf(key string, levels int) string {
	if levels == 0 || key == "" {
		return ""
	}
	for _, separators := range []string{"/", ":|", ".", "-_"} {
		end := 1
		for range levels {
			end += strings.IndexAny(key[end:], separators) + 1
		}
		if end > 1 {
			return key[:end]
		}
	}
	if i := strings.IndexAny(key, "0123456789"); i >= 0 {
		return key[:i]
	}
	return key
}

// parentOf returns the prefix under which a nonempty key is grouped. It cuts the key's last path segment at
// punctuation, or at its first digit, where an ID usually begins.
func parentOf(key string) string {
	// Limit the number of ancestors that a key can have. A full statistics table shrinks by merging rows into their
	// parent prefixes, which takes one pass over the table per ancestor.
	const maxLevels, maxWords = 6, 2
	if strings.Count(key[1:], "/") > maxLevels {
		return prefixOf(key, maxLevels)
	}
	level := strings.LastIndexByte(key[:len(key)-1], '/') + 1
	end, words := level, 0
	for i := level; i < len(key) && words < maxWords; i++ {
		switch c := key[i]; {
		case '0' <= c && c <= '9' && end == level:
			return key[:i]
		case '0' <= c && c <= '9', i == len(key)-1:
			return key[:end]
		case c == ':', c == '|', c == '.', c == '-', c == '_':
			end, words = i+1, words+1
		}
	}
	return key[:end]
}

// choosePrefixes returns, for each usage, the key prefix under which the report groups it. All keys must start with
// base. A prefix extends base by at most one level, or by up to prefixLevels levels if base is the root. The weight
// function computes the load of a usage.
func choosePrefixes(usages []usage, base string, weight func(Amounts) float64) []string {
	prefix := func(u usage, levels int) string { return base + prefixOf(string(u.Key[len(base):]), levels) }
	depth := prefixLevels
	if strings.Trim(base, "/") != "" {
		depth = 1
	}
	chosen := make([]string, len(usages))
	for i, u := range usages {
		chosen[i] = prefix(u, depth)
	}
	for levels := depth - 1; levels >= 0; levels-- {
		type child struct{ parent, name string }
		children := make([]child, len(usages))
		ofChild, ofParent := map[child]float64{}, map[string]float64{}
		for i, u := range usages {
			children[i] = child{prefix(u, levels), prefix(u, levels+1)}
			ofChild[children[i]] += weight(u.Amounts)
			ofParent[children[i].parent] += weight(u.Amounts)
		}
		listed := map[child]bool{}
		heaviestFirst := func(a, b child) int { return cmp.Compare(ofChild[b], ofChild[a]) }
		for _, c := range slices.SortedFunc(maps.Keys(ofChild), heaviestFirst) {
			if ofChild[c] >= minShare*ofParent[c.parent] {
				listed[c] = true
				ofParent[c.parent] -= ofChild[c]
			}
		}
		for i, c := range children {
			if !listed[c] {
				chosen[i] = c.parent
			}
		}
	}
	return chosen
}
