package exact

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// ErrUnknownField means that the encoded data has a non-empty field that the destination type lacks.
var ErrUnknownField = errors.New("the data has this field, but the type doesn't")

var errTooDeep = errors.New("the value is nested too deeply, or refers to itself")

// pathError is an error at a path within a value. The path omits map keys, because they may be secret.
type pathError struct {
	steps []string // the innermost first
	err   error
}

func (e *pathError) Unwrap() error { return e.err }

func (e *pathError) Error() string {
	const shown = 8 // at each end
	steps := slices.Clone(e.steps)
	slices.Reverse(steps)
	if len(steps) > 2*shown {
		steps = slices.Replace(steps, shown, len(steps)-shown, "…")
	}
	return strings.TrimPrefix(strings.Join(steps, ""), ".") + ": " + e.err.Error()
}

// within prepends a field name or an index to the path in err. It returns nil for nil.
func within(step string, err error) error {
	if err == nil {
		return nil
	}
	e, ok := err.(*pathError) //nolint:errorlint // the path of a wrapped error belongs to another value
	if !ok {
		e = &pathError{err: err}
	}
	e.steps = append(e.steps, step)
	return e
}

func inField(name string, err error) error { return within("."+name, err) }
func inElement(i int, err error) error     { return within(fmt.Sprintf("[%d]", i), err) }
func inMap(err error) error                { return within("[]", err) }

// Recover turns a panic into an error. Defer it in functions that call methods of the program's types.
func Recover(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("panic: %v", p)
	}
}
