package typed

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"sync/atomic"
	"time"
)

// program holds the arguments of New, and the coders and properties that are derived from the types.
type program[S, C, R any] struct {
	apply func(*S, C, Info) (R, error)
	opt   Options // with defaults

	states, commands, results coder
	flatResults               bool        // see isFlat
	clone                     func(*S) *S // nil if the state has no Clone method

	warnedPartial atomic.Bool
}

func newProgram[S, C, R any](apply func(*S, C, Info) (R, error), opt Options) (*program[S, C, R], error) {
	if apply == nil {
		return nil, errors.New("the apply function is nil")
	}
	if opt.AppVersion < 0 || opt.KeyWindow < 0 || opt.MaxKeys < 0 || opt.MaxResultBytes < 0 {
		return nil, errors.New("AppVersion, KeyWindow, MaxKeys and MaxResultBytes must not be negative")
	}
	opt.KeyWindow = cmp.Or(opt.KeyWindow, 24*time.Hour)
	opt.MaxKeys = cmp.Or(opt.MaxKeys, 100_000)
	opt.MaxResultBytes = cmp.Or(opt.MaxResultBytes, 64<<20)
	opt.Logger = cmp.Or(opt.Logger, slog.New(slog.DiscardHandler))

	state, command, result := reflect.TypeFor[S](), reflect.TypeFor[C](), reflect.TypeFor[R]()
	p := &program[S, C, R]{apply: apply, opt: opt, flatResults: isFlat(result)}
	var errs [3]error
	p.states, errs[0] = newCoder(state, opt.Codec, true)
	p.commands, errs[1] = newCoder(command, opt.Codec, false)
	p.results, errs[2] = newCoder(result, opt.Codec, false)
	switch any(new(S)).(type) {
	case interface{ Clone() *S }:
		p.clone = func(s *S) *S { return any(s).(interface{ Clone() *S }).Clone() }
	case interface{ Clone() S }:
		p.clone = func(s *S) *S { return new(any(s).(interface{ Clone() S }).Clone()) }
	}
	hashes := implements[interface{ Hash() uint64 }](state) || implements[interface{ Hash() (uint64, error) }](state)
	return p, errors.Join(errs[0], errs[1], errs[2],
		checkMethod(state, "Clone", p.clone != nil, fmt.Sprintf("Clone() *%v", state)),
		checkMethod(state, "Hash", hashes, "Hash() (uint64, error)"),
		checkMethod(command, "MinVersion", implements[versioned](command), "MinVersion() int"))
}

// checkMethod returns an error if t has the named method with a wrong signature, so that it would never be called.
func checkMethod(t reflect.Type, name string, called bool, want string) error {
	if _, has := reflect.PointerTo(t).MethodByName(name); has && !called {
		return fmt.Errorf("the method %s of %v must have the signature %s", name, t, want)
	}
	return nil
}

// versioned is a command that needs an application version.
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

// encodeCommand returns an encoding of the command that this program can decode. Members stop at
// a command that they can't decode, so such a command must never get into the log.
func (p *program[S, C, R]) encodeCommand(command *C) ([]byte, error) {
	data, err := p.commands.encode(command)
	switch {
	case err != nil:
	case p.commands.codec == nil && !p.commands.fallible && replacedInvalidUTF8(data):
		err = errors.New("a string is not valid UTF-8; use []byte for binary data")
	case p.commands.fallible:
		err = p.commands.decodeAll(data, new(C))
	}
	if err != nil {
		return nil, fmt.Errorf("encode the command: %w", err)
	}
	return data, nil
}

// digest returns the hash by which a command is compared with an earlier one under the same key.
// If possible it hashes the value, because the encoding changes when a later version adds a field.
func (p *program[S, C, R]) digest(command *C, encoded []byte) (uint64, error) {
	if !p.commands.plain {
		return hashBytes(encoded), nil
	}
	var h hasher
	digest := h.hash(reflect.ValueOf(command).Elem(), unlimited)
	return digest, h.err
}

// stored returns o as bytes. They are empty if the result can't be encoded.
func (p *program[S, C, R]) stored(o outcome[R]) []byte {
	if !o.isValue {
		return o.stored
	}
	defer func() { // an unrecovered panic would end all members, again at every start
		if cause := recover(); cause != nil {
			p.opt.Logger.Error("encoding the result of a command panicked", "panic", cause)
		}
	}()
	data, err := p.results.encode(new(o.value))
	if err != nil {
		p.opt.Logger.Error("the result of a command can't be encoded", "error", err)
		return nil
	}
	return append(append(make([]byte, 0, 1+len(data)), storedResult), data...)
}

// result converts o to the result and the error that Submit returns.
func (p *program[S, C, R]) result(o outcome[R]) (R, error) {
	var zero R
	switch {
	case o.isValue:
		return o.value, nil
	case len(o.stored) == 0:
		return zero, ErrResultLost
	case o.stored[0] == storedRejection:
		return zero, loadRejection(o.stored[1:])
	}
	result := new(R)
	if err := p.results.decode(o.stored[1:], result); err != nil {
		return zero, fmt.Errorf("%w: %w", ErrResultLost, err)
	}
	return *result, nil
}

// tooOld returns the error for a command or a snapshot that needs a later version.
func (p *program[S, C, R]) tooOld(what string, needed int) error {
	return fmt.Errorf("%s needs application version %d, but this program has version %d; upgrade it", what, needed, p.opt.AppVersion)
}

// notUnderstood returns the error for a command or a snapshot that this program can't decode or apply.
// writer is the application version that has written it, and err is the cause.
func (p *program[S, C, R]) notUnderstood(what string, writer int, err error) error {
	advice := "upgrade this member"
	if writer <= p.opt.AppVersion {
		advice = "its types have changed incompatibly; run a program that understands it"
	}
	return fmt.Errorf("this program (application version %d) doesn't understand %s that version %d wrote: %w; %s",
		p.opt.AppVersion, what, writer, err, advice)
}
