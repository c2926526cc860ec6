package typed

import (
	"errors"
	"reflect"
	"slices"
	"strings"

	"github.com/musterhq/muster/typed/internal/exact"
)

// rejection is an error that the apply function has returned, in a form that can be stored for retries.
type rejection struct {
	err    error    // nil if the rejection was decoded from a stored outcome
	cause  uint64   // see failure
	texts  []string // of err, and then of all errors that err wraps
	values []string // those errors that can be encoded, each after its valuePrefix
}

// valuePrefix returns the prefix that distinguishes an encoded error value of type t from an error message.
func valuePrefix(t reflect.Type) string { return "\x00value " + t.String() + "\x00" }

// maxTexts limits the number of wrapped errors that a rejection records.
const maxTexts = 16

func newRejection(err error) *rejection {
	r := &rejection{err: err}
	switch {
	case errors.Is(err, ErrPanicked):
		r.cause = causePanic
	case errors.Is(err, ErrUnknownCommand):
		r.cause = causeUnknown
	}
	r.record(err)
	return r
}

func (r *rejection) record(err error) {
	if err == nil || len(r.texts) == maxTexts {
		return
	}
	r.texts = append(r.texts, err.Error())
	r.recordValue(err)
	r.record(errors.Unwrap(err))
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, e := range joined.Unwrap() {
			r.record(e)
		}
	}
}

// maxValueBytes limits the encoded size of an error that is stored for errors.As. Larger errors keep only their text.
const maxValueBytes = 16 << 10

func (r *rejection) recordValue(err error) {
	v := reflect.Indirect(reflect.ValueOf(err))
	if !v.IsValid() || v.Type().PkgPath() == "errors" || v.Type().PkgPath() == "fmt" {
		return // no program can name the type
	}
	copied := reflect.New(v.Type())
	copied.Elem().Set(v)
	if value := exact.WithUnexported(copied.Interface()); value != nil {
		if data, ok := exact.AppendSmall([]byte(valuePrefix(reflect.TypeOf(err))), value, maxValueBytes); ok {
			r.values = append(r.values, string(data))
		}
	}
}

func (r *rejection) store() []byte {
	b := []byte{storedRejection}
	for _, text := range slices.Concat(r.texts, r.values) {
		b = appendBytes(b, text)
	}
	return b
}

// loadRejection decodes an error that the apply function returned. data is the output of rejection.store, minus the
// first byte.
func loadRejection(data []byte) error {
	r := exact.NewInput(data, nil)
	copied := rejection{texts: []string{string(r.Bytes())}}
	for len(r.Buffered()) > 0 {
		copied.texts = append(copied.texts, string(r.Bytes()))
	}
	copied.values = copied.texts[1:] // As finds the values by their prefix
	return &copied
}

// As supports errors.As for a rejection that was loaded from its stored form, and so lacks the original error. It
// decodes the stored error of the target's type, if there is one.
func (r *rejection) As(target any) bool {
	t := reflect.TypeOf(target).Elem()
	prefix := valuePrefix(t)
	i := slices.IndexFunc(r.values, func(value string) bool { return strings.HasPrefix(value, prefix) })
	if i < 0 || r.err != nil {
		return false
	}
	decoded := reflect.New(t).Elem()
	if t.Kind() == reflect.Pointer {
		decoded.Set(reflect.New(t.Elem()))
	}
	value := exact.WithUnexported(reflect.Indirect(decoded).Addr().Interface())
	if value == nil || exact.Unmarshal([]byte(r.values[i][len(prefix):]), value, exact.IgnoreUnknown) != nil {
		return false
	}
	reflect.ValueOf(target).Elem().Set(decoded)
	return true
}

func (r *rejection) Error() string { return r.texts[0] }

func (r *rejection) Unwrap() error { return r.err }

// Is supports errors.Is for a rejection that was loaded from its stored form. It compares the texts of the errors,
// because an error has no other identity that is the same in another process. The node's own errors (nodeErrors) never
// match, even if an application's error happens to have the same text.
func (r *rejection) Is(target error) bool {
	if target == ErrRejected {
		return true
	}
	return r.err == nil && slices.Contains(r.texts, target.Error()) && !slices.Contains(nodeErrors, target)
}
