package config

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/units"
)

// This file defines flags whose values have a unit. Package units reads and prints the values.

// Kind is a flag type: it says how the flag's values are parsed and printed.
type Kind[T any] struct {
	Name   string // shown in the help, such as duration or size
	Parse  func(string) (T, error)
	Format func(T) string // nil: fmt.Sprint
}

// Var defines a flag of this kind, and returns it. Its default is *p.
func (k Kind[T]) Var(flags *pflag.FlagSet, p *T, name, usage string) *pflag.Flag {
	return k.VarP(flags, p, name, "", usage)
}

// VarP is like Var, for a flag with a shorthand letter.
func (k Kind[T]) VarP(flags *pflag.FlagSet, p *T, name, shorthand, usage string) *pflag.Flag {
	if k.Format == nil {
		k.Format = func(value T) string { return fmt.Sprint(value) }
	}
	f := flags.VarPF(&flagValue[T]{k, p}, name, shorthand, usage)
	if f.DefValue == "0s" {
		f.DefValue = "0" // pflag omits this default from the help
	}
	return f
}

type flagValue[T any] struct {
	kind Kind[T]
	p    *T
}

// Set implements pflag.Value.
func (v *flagValue[T]) Set(text string) error {
	parsed, err := v.kind.Parse(text)
	if err == nil {
		*v.p = parsed
	}
	return err
}

// String implements pflag.Value.
func (v *flagValue[T]) String() string { return v.kind.Format(*v.p) }

// Type implements pflag.Value.
func (v *flagValue[T]) Type() string { return v.kind.Name }

// DurationVar defines a flag for a duration; see [units.ParseDuration].
func DurationVar(flags *pflag.FlagSet, p *time.Duration, name string, value time.Duration, usage string) {
	*p = value
	Kind[time.Duration]{"duration", units.ParseDuration, units.FormatDuration}.Var(flags, p, name, usage)
}

// Duration is like [DurationVar], but returns the variable.
func Duration(flags *pflag.FlagSet, name string, value time.Duration, usage string) *time.Duration {
	p := new(time.Duration)
	DurationVar(flags, p, name, value, usage)
	return p
}

// SizeVar defines a flag for a number of bytes; see [units.ParseSize].
func SizeVar[T int | int64](flags *pflag.FlagSet, p *T, name string, value T, usage string) {
	parse := func(text string) (T, error) {
		n, err := units.ParseSize(text)
		if int64(T(n)) != n {
			return 0, fmt.Errorf("the size %q is too large; it must be less than 2GiB", text)
		}
		return T(n), err
	}
	*p = value
	Kind[T]{"size", parse, func(n T) string { return units.FormatSize(int64(n)) }}.Var(flags, p, name, usage)
}

// TTL defines a flag for a lease's TTL in seconds; see [units.ParseSeconds].
func TTL(flags *pflag.FlagSet, name string, seconds int64, usage string) *int64 {
	Kind[int64]{Name: "ttl", Parse: units.ParseSeconds}.Var(flags, &seconds, name, usage)
	return &seconds
}

// Text returns a flag type that validates a non-empty value with parse, but stores the original string.
func Text[T any](name string, parse func(string) (T, error)) Kind[string] {
	check := func(text string) (_ string, err error) {
		if text != "" {
			_, err = parse(text)
		}
		return text, err
	}
	return Kind[string]{Name: name, Parse: check}
}

// ValueError makes a flag parsing error readable. It strips pflag's "invalid argument for flag" prefix, and rewords
// strconv errors in plain language.
func ValueError(err error) error {
	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok && invalid.Unwrap() != nil {
		err = invalid.Unwrap()
	}
	number, ok := errors.AsType[*strconv.NumError](err)
	switch {
	case !ok:
		return err
	case number.Func == "ParseBool":
		return fmt.Errorf("%q is neither true nor false", number.Num)
	case errors.Is(number, strconv.ErrRange):
		return fmt.Errorf("the number %s is out of range", number.Num)
	case number.Func == "ParseUint":
		return fmt.Errorf("%q is not a whole number without a sign, such as 3 or 1000", number.Num)
	}
	return fmt.Errorf("%q is not a whole number, such as 3 or 1000", number.Num)
}

// FlagError rewrites pflag's error for an invalid flag value to use the simpler wording of [ValueError].
func FlagError(err error) error {
	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		return fmt.Errorf(`invalid argument %q for "--%s" flag: %w`, invalid.GetValue(), invalid.GetFlag().Name, ValueError(err))
	}
	return err
}
