package elements

import (
	"bytes"
	"fmt"
)

// FieldsPerElement is how many fields of objects a JSON request may have for each element that it may have.
const FieldsPerElement = 16

// JSON counts the elements of each value in a stream of JSON values, while the stream is read.
type JSON struct {
	Limit int // elements of one value
	Most  int // the highest count of any value so far

	elements, fields  int // of the current value
	outermost         int // see TooManyError
	depth             int
	isArray           [MaxDepth + 1]bool // by depth
	startsEntry       bool               // the next token is an entry of an array, unless it ends the array
	inString, escaped bool
}

// MaxInBody limits the elements in the body of a request to muster's own routes, such as those under /v1/.
const MaxInBody = 4096

// CheckBody returns [ErrLimit] if the JSON in b has more than [MaxInBody] elements, has too many fields, or is deeper
// than [MaxDepth].
func CheckBody(b []byte) error {
	_, err := (&JSON{Limit: MaxInBody}).Scan(b)
	return err
}

// Scan counts the next bytes of the stream. If a value exceeds a limit, Scan returns [ErrLimit] and the number of
// bytes before that point, and must not be called again.
func (c *JSON) Scan(b []byte) (n int, err error) {
	for ; n < len(b); n++ {
		if c.inString {
			n += c.skipString(b[n:]) - 1
			continue
		}
		char := b[n]
		if char <= ' ' {
			continue
		}
		if c.startsEntry && char != ']' {
			if c.depth <= 2 {
				c.outermost++
			}
			if c.elements++; c.elements > c.Limit {
				return n, TooManyError{c.Limit, c.outermost}
			}
			c.Most = max(c.Most, c.elements)
		}
		c.startsEntry = false
		switch char {
		case '"':
			c.inString = true
		case ',':
			c.startsEntry = c.isArray[c.depth]
		case ':':
			if c.fields++; c.fields > FieldsPerElement*c.Limit {
				return n, fmt.Errorf("%w: it has more than %d fields", ErrLimit, FieldsPerElement*c.Limit)
			}
		case '[', '{':
			if c.depth == MaxDepth {
				return n, errTooDeep
			}
			c.depth++
			c.isArray[c.depth], c.startsEntry = char == '[', char == '['
		case ']', '}':
			if c.depth = max(c.depth-1, 0); c.depth == 0 {
				c.elements, c.fields, c.outermost = 0, 0, 0
			}
		}
	}
	return n, nil
}

// skipString consumes b up to and including the next quotation mark, and returns the number of bytes consumed.
func (c *JSON) skipString(b []byte) int {
	end := bytes.IndexByte(b, '"')
	text := b
	if end >= 0 {
		text = b[:end]
	}
	// The byte after text is escaped if an odd number of backslashes precedes it.
	rest := bytes.TrimRight(text, `\`)
	c.escaped = (len(text)-len(rest))%2 == 1 != (c.escaped && len(rest) == 0)
	if end < 0 {
		return len(b)
	}
	c.inString, c.escaped = c.escaped, false
	return end + 1
}
