package config

import (
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/etcd/archive"
)

// DurationVar is like [pflag.FlagSet.DurationVar], but the flag also accepts days and weeks, as the
// settings of backups do; see [archive.ParseDuration].
func DurationVar(flags *pflag.FlagSet, p *time.Duration, name string, value time.Duration, usage string) {
	*p = value
	flags.Var((*duration)(p), name, usage)
}

// Duration is like [DurationVar], but returns the variable.
func Duration(flags *pflag.FlagSet, name string, value time.Duration, usage string) *time.Duration {
	p := new(time.Duration)
	DurationVar(flags, p, name, value, usage)
	return p
}

// duration is the value of a flag of [DurationVar].
type duration time.Duration

// Set implements pflag.Value.
func (d *duration) Set(text string) error {
	parsed, err := archive.ParseDuration(text)
	if err == nil {
		*d = duration(parsed)
	}
	return err
}

// String implements pflag.Value.
func (d *duration) String() string {
	if *d == 0 {
		return "0" // pflag omits this default from the help, but would print "0s"
	}
	return time.Duration(*d).String()
}

// Type implements pflag.Value.
func (*duration) Type() string { return "duration" }
