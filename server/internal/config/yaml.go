package config

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/internal/textfile"
)

// maxExpanded limits the size of a file in bytes, with each alias replaced by its value. Aliases of aliases let a small
// file grow exponentially.
const maxExpanded = 4 * textfile.MaxSettings

// ReadYAML returns the top node of a configuration file, or nil if the file is empty. The result has no aliases, merge
// keys or repeated keys, and its lists have no nulls. The caller must treat a key as unset if its value [IsNull].
//
// Errors name the file and the line. If warn is nil, a key may occur only once, and overrides the keys of a merge (<<),
// as the YAML standard says. Invisible characters are errors, and so is any text after the first document.
//
// Otherwise ReadYAML follows etcd: it passes those two errors to warn, and the last value of a key counts, even if it
// comes from a merge. It still refuses a repeated key that unsets a setting, such as that of client certificates.
func ReadYAML(path string, warn func(error)) (*yaml.Node, error) {
	text, err := textfile.ReadSettings(path)
	if err != nil {
		return nil, err
	}
	doubt := checkVisible(path, text)
	var first yaml.Node
	documents := yaml.NewDecoder(strings.NewReader(text))
	if err := documents.Decode(&first); err != nil && !errors.Is(err, io.EOF) {
		return nil, cmp.Or(doubt, syntaxError(path, text, err))
	}
	if doubt = cmp.Or(doubt, checkRest(path, text, documents)); doubt != nil {
		if warn == nil {
			return nil, doubt
		}
		warn(doubt)
	}
	if len(first.Content) == 0 || IsNull(first.Content[0]) {
		return nil, nil
	}
	r := resolver{path: path, lastWins: warn != nil, sizes: map[*yaml.Node]int{}}
	return r.resolve(first.Content[0])
}

// checkRest returns an error unless the remaining documents of a file are empty.
func checkRest(path, text string, documents *yaml.Decoder) error {
	for {
		var doc yaml.Node
		switch err := documents.Decode(&doc); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return syntaxError(path, text, err)
		case !IsNull(doc.Content[0]):
			return fmt.Errorf("%s:%d: a further YAML document begins here, but all settings must be in the first; "+
				"delete the --- to apply the settings that follow it, or delete those settings", path, doc.Line)
		}
	}
}

// comment matches the comment in a line of YAML.
var comment = regexp.MustCompile(`(^|[ \t])#.*`)

// checkVisible returns an error if text has an invisible character outside its comments. YAML takes even a no-break
// space for a part of the key or value, so a pasted one could select another host or another data directory.
func checkVisible(path, text string) error {
	for i, line := range strings.Split(text, "\n") {
		if err := textfile.CheckVisible(comment.ReplaceAllString(line, "")); err != nil {
			return fmt.Errorf(`%s:%d: the line %w; type the line again, or write the character as an escape, as in "a\u00a0b"`,
				path, i+1, err)
		}
	}
	return nil
}

// syntaxError explains an error of the YAML parser.
func syntaxError(path, text string, err error) error {
	n := 0
	for line := range strings.Lines(text) {
		n++
		if indent := line[:len(line)-len(strings.TrimLeft(line, " \t"))]; strings.Contains(indent, "\t") {
			return fmt.Errorf("%s:%d: the line is indented with a tab; YAML requires spaces", path, n)
		}
		if strings.HasPrefix(line, "```") {
			return fmt.Errorf("%s:%d: ``` is not YAML; delete the line", path, n)
		}
	}
	// The parser has no type for this error, and counts its line from 0.
	if _, other := fmt.Sscanf(err.Error(), "yaml: line %d: did not find expected <document start>", &n); other == nil {
		return fmt.Errorf("%s:%d: the YAML document has ended before this line, but all settings must be in one; "+
			"indent all keys alike, and delete any ... above", path, n+1)
	}
	return fmt.Errorf("%s: %w", path, err)
}

// resolver replaces the aliases and merge keys of a YAML document, in place. All aliases of an anchor share its node.
type resolver struct {
	path     string
	lastWins bool               // a key may be repeated, as in etcd
	size     int                // expanded size of the nodes so far
	sizes    map[*yaml.Node]int // expanded size of each node with an anchor, once that node is resolved
}

// resolve returns the node that n stands for. It must be called for the nodes in the order of the file.
func (r *resolver) resolve(n *yaml.Node) (_ *yaml.Node, err error) {
	if n.Kind == yaml.AliasNode {
		// An anchor comes before its aliases, so its node is unresolved only if that node contains the alias.
		size, resolved := r.sizes[n.Alias]
		if !resolved {
			return nil, r.errorf(n, "the alias *%s is part of its own value, which makes a cycle", n.Value)
		}
		return n.Alias, r.grow(n, size)
	}
	before := r.size
	r.size += 1 + len(n.Value)
	for i, child := range n.Content {
		if n.Content[i], err = r.resolve(child); err != nil {
			return nil, err
		}
	}
	if n.Kind == yaml.MappingNode {
		err = r.merge(n)
	} else if len(n.Content) > 0 {
		if n.Content = slices.DeleteFunc(n.Content, IsNull); len(n.Content) == 0 { // unlike [], a list of nulls is unset
			n.Kind, n.Tag = yaml.ScalarNode, "!!null"
		}
	}
	if n.Anchor != "" {
		r.sizes[n] = r.size - before
	}
	return n, err
}

// grow adds to the expanded size of the file, and returns an error at n if that exceeds the limit.
func (r *resolver) grow(n *yaml.Node, size int) error {
	if r.size += size; r.size > maxExpanded {
		return r.errorf(n, "aliases and merges expand the file to more than %d MiB; write the values out", maxExpanded>>20)
	}
	return nil
}

// merge replaces each merge key of a mapping by the keys of its value, and leaves one value for each key. The mapping's
// children must be resolved.
func (r *resolver) merge(mapping *yaml.Node) error {
	pairs := slices.Chunk(mapping.Content, 2)
	mapping.Content = nil
	positions := map[string]int{} // of the keys in mapping.Content
	set := func(pair []*yaml.Node, override bool) {
		if i, found := positions[pair[0].Value]; !found {
			positions[pair[0].Value] = len(mapping.Content)
			mapping.Content = append(mapping.Content, pair...)
		} else if override {
			copy(mapping.Content[i:], pair)
		}
	}
	given := map[string][]*yaml.Node{} // the mapping's own pairs
	for pair := range pairs {
		key, value := pair[0], pair[1]
		if key.Kind != yaml.ScalarNode {
			return r.errorf(key, "want a name as the key, not a list or a section")
		}
		if first := given[key.Value]; first != nil && !r.mayRepeat(key, first[1], value) {
			return r.errorf(key, "key %q is given twice, first in line %d; keep only one", key.Value, first[0].Line)
		}
		given[key.Value] = pair
		if key.Tag != "!!merge" {
			set(pair, true)
			continue
		}
		for _, source := range slices.Backward(items(value)) { // the first item of a list overrides the others
			if source.Kind != yaml.MappingNode && !IsNull(source) {
				return r.errorf(key, "<<: want lines of `key: value`, an alias of such lines, or a list of these")
			}
			if err := r.grow(key, len(source.Content)); err != nil {
				return err
			}
			for merged := range slices.Chunk(source.Content, 2) {
				set(merged, given[merged[0].Value] == nil || r.lastWins)
			}
		}
	}
	return nil
}

// mayRepeat reports whether a key with the value first may be given again with the value next.
func (r *resolver) mayRepeat(key, first, next *yaml.Node) bool {
	unsets := IsNull(next) && !IsNull(first)
	if first.Kind == yaml.MappingNode {
		for old := range slices.Chunk(first.Content, 2) {
			unsets = unsets || !IsNull(old[1]) && !slices.ContainsFunc(slices.Collect(slices.Chunk(next.Content, 2)),
				func(pair []*yaml.Node) bool {
					return len(pair) == 2 && pair[0].Value == old[0].Value && !IsNull(pair[1])
				})
		}
	}
	return r.lastWins && (key.Tag == "!!merge" || !unsets)
}

func (r *resolver) errorf(n *yaml.Node, format string, args ...any) error {
	return fmt.Errorf("%s:%d: %s", r.path, n.Line, fmt.Sprintf(format, args...))
}

// IsNull reports whether n is YAML's null: ~ or null without quotes, or no value at all.
func IsNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// items returns the items of a list, or n itself if it is no list.
func items(n *yaml.Node) []*yaml.Node {
	if n.Kind == yaml.SequenceNode {
		return n.Content
	}
	return []*yaml.Node{n}
}

// Scalar returns a YAML scalar or list as the value of a flag, with commas between the
// items of a list. It returns false for any other kind of node.
func Scalar(n *yaml.Node) (string, bool) {
	var values []string
	for _, item := range items(n) {
		if item.Kind != yaml.ScalarNode {
			return "", false
		}
		values = append(values, item.Value)
	}
	return strings.Join(values, ","), true
}

// NormalizeBool converts the booleans of YAML 1.1, such as yes and off, to "true" or
// "false". It returns other values unchanged.
func NormalizeBool(value string) string {
	switch strings.ToLower(value) {
	case "y", "yes", "on":
		return "true"
	case "n", "no", "off":
		return "false"
	}
	return value
}
