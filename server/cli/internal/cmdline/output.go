package cmdline

import (
	"encoding/json"
	"errors"
	"io"

	"github.com/spf13/pflag"
)

// Printer prints the result of a command in the format of the flag --output.
type Printer struct {
	io.Writer
	Format string // table or json
}

// NewPrinter registers the flag --output.
func NewPrinter(w io.Writer, flags *pflag.FlagSet) *Printer {
	o := &Printer{Writer: w, Format: "table"}
	flags.VarP(o, "output", "o", "format of the output: table or json")
	return o
}

// Set implements pflag.Value.
func (o *Printer) Set(s string) error {
	if s != "table" && s != "json" {
		return errors.New("want table or json")
	}
	o.Format = s
	return nil
}

// String implements pflag.Value.
func (o *Printer) String() string { return o.Format }

// Type implements pflag.Value.
func (o *Printer) Type() string { return "string" }

// JSON reports whether the format is JSON.
func (o *Printer) JSON() bool { return o.Format == "json" }

// Print prints v as JSON, or calls text to print it for people.
func (o *Printer) Print(v any, text func(io.Writer)) error {
	if o.JSON() {
		enc := json.NewEncoder(o)
		enc.SetIndent("", "  ")
		return enc.Encode(v)
	}
	text(o)
	return nil
}

// CompactJSON returns v as one line of JSON.
func CompactJSON(v any) []byte {
	b, _ := json.Marshal(v) // can't fail for messages and their parts
	return b
}
