package typed

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/warnings"
	"github.com/musterhq/muster/typed/internal/exact"
)

// program describes the application: the arguments passed to New, and the coders and properties of its state, command
// and result types.
type program[S, C, R any] struct {
	apply func(*S, C, Info) (R, error)
	opt   Options // with defaults

	states, commands, results coder
	flatResults               bool        // see exact.IsFlat
	clone                     func(*S) *S // nil if the state has no Clone method
	hashes                    bool        // the state has a Hash method

	replayStarts atomic.Pointer[[]resultHashes] // as of the last few snapshots

	warnedPartial, hashFails atomic.Bool
}

func newProgram[S, C, R any](apply func(*S, C, Info) (R, error), opt Options) (*program[S, C, R], error) {
	if apply == nil {
		return nil, errors.New("the apply function is nil")
	}
	if opt.AppVersion < 0 || opt.KeyWindow < 0 || opt.MaxKeys < 0 || opt.MaxResultBytes < 0 {
		return nil, errors.New("AppVersion, KeyWindow, MaxKeys and MaxResultBytes must not be negative")
	}
	opt.KeyWindow = cmp.Or(opt.KeyWindow, 24*time.Hour)
	opt.MaxKeys = cmp.Or(opt.MaxKeys, 12_000_000)
	opt.MaxResultBytes = cmp.Or(opt.MaxResultBytes, 64<<20)
	opt.Logger = cmp.Or(opt.Logger, warnings.Logger)

	state, command, result := reflect.TypeFor[S](), reflect.TypeFor[C](), reflect.TypeFor[R]()
	p := &program[S, C, R]{apply: apply, opt: opt, flatResults: exact.IsFlat(result)}
	var errs [3]error
	p.states, errs[0] = newCoder(state, opt.Codec)
	p.commands, errs[1] = newCoder(command, opt.Codec)
	p.results, errs[2] = newCoder(result, opt.Codec)
	switch any(new(S)).(type) {
	case interface{ Clone() *S }:
		p.clone = func(s *S) *S { return any(s).(interface{ Clone() *S }).Clone() }
	case interface{ Clone() S }:
		p.clone = func(s *S) *S { return new(any(s).(interface{ Clone() S }).Clone()) }
	}
	p.hashes = exact.HasHash(state)
	if p.states.Derived != "" && !exact.Implements[interface{ Rebuild() }](state) && !exact.Implements[interface{ Rebuild() error }](state) {
		return nil, fmt.Errorf("%s is derived, so %v needs the method Rebuild() error, which builds it", p.states.Derived, state)
	}
	return p, errors.Join(cmp.Or(errs[0], p.states.Container), errs[1], errs[2],
		p.states.JSONDash, p.commands.JSONDash, p.results.JSONDash, opt.Migration.check(state, opt.AppVersion, opt.Codec),
		checkMethod(state, "Clone", p.clone != nil, fmt.Sprintf("Clone() *%v", state)),
		checkMethod(state, "Hash", p.hashes, "Hash() (uint64, error)"),
		checkMethod(command, "MinVersion", exact.Implements[versioned](command), "MinVersion() int"))
}

// Check implements statemachine.Checker.
func (p *program[S, C, R]) Check() (warnings []string, err error) {
	return p.states.Unhashed, nil
}

// checkMethod returns an error if t has the named method but with the wrong signature. Such a method would be silently
// ignored.
func checkMethod(t reflect.Type, name string, called bool, want string) error {
	if _, has := reflect.PointerTo(t).MethodByName(name); has && !called {
		return fmt.Errorf("the method %s of %v must have the signature %s", name, t, want)
	}
	return nil
}

// versioned is implemented by commands that need a minimum application version.
type versioned interface{ MinVersion() int }

// minVersion returns the application version that a command needs.
func minVersion[C any](command *C) int {
	if v, ok := any(command).(versioned); ok {
		return v.MinVersion()
	}
	if t := reflect.TypeFor[C](); t.Kind() == reflect.Pointer || t.Kind() == reflect.Interface {
		value := reflect.ValueOf(command).Elem()
		if v, ok := value.Interface().(versioned); ok && !value.IsNil() {
			return v.MinVersion()
		}
	}
	return 0
}

// encodeCommand sets e.command and e.exact. It rejects a command that can't be decoded again, because such a command
// would stop every member.
func (p *program[S, C, R]) encodeCommand(e *envelope, command *C) (err error) {
	if e.exact = p.commands.exact; !e.exact {
		e.command, err = encodeWithoutLoss(p.commands, command)
	} else if e.command, err = exact.MarshalCommand(command); err == nil && p.commands.Fallible {
		err = exact.Unmarshal(e.command, new(C), exact.TrustMethods)
	}
	if err != nil {
		return fmt.Errorf("encode the command: %w", err)
	}
	return nil
}

// decodeCommand decodes e's command into *command, which must be the zero value.
func (p *program[S, C, R]) decodeCommand(e *envelope, command *C) error {
	strictness := exact.TrustMethods
	if e.program > p.opt.AppVersion {
		strictness = exact.IgnoreEmpty // the methods of this version may ignore a field of the later one
	}
	if e.exact {
		return exact.Unmarshal(e.command, command, strictness)
	}
	return p.commands.decode(e.command, command, strictness)
}

// digest hashes a command, so that commands with the same idempotency key can be compared. Where possible it hashes the
// value rather than the encoding, which changes when a later version adds a field.
func (p *program[S, C, R]) digest(command *C, encoded []byte) uint64 {
	if p.commands.plain {
		if digest, err := exact.Digest(command); err == nil {
			return digest
		}
	}
	return exact.HashBytes(encoded)
}

// tooOld returns the error for a command or a snapshot that needs a later version.
func (p *program[S, C, R]) tooOld(what string, needed int) error {
	return fmt.Errorf("%s needs application version %d, but this program has version %d; upgrade it", what, needed, p.opt.AppVersion)
}

// notUnderstood returns the error for a command or snapshot that this program can't decode or apply. It takes the
// writer's application version and the underlying error.
func (p *program[S, C, R]) notUnderstood(what string, writer int, err error) error {
	advice := "upgrade this member"
	if writer <= p.opt.AppVersion {
		advice = "its types have changed incompatibly; run a program that understands it"
	}
	return fmt.Errorf("this program (application version %d) doesn't understand %s that version %d wrote: %w; %s",
		p.opt.AppVersion, what, writer, err, advice)
}
