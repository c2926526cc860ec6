package cmdline

import (
	"encoding/json"
	"errors"
	"io"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/server/internal/config"
)

// Printer prints the result of a command in the format of the flag --output.
type Printer struct {
	io.Writer
	Format string // table or json
}

// NewPrinter registers the flag --output.
func NewPrinter(w io.Writer, flags *pflag.FlagSet) *Printer {
	o := &Printer{Writer: w, Format: "table"}
	config.Kind[string]{Name: "string", Parse: parseFormat}.VarP(flags, &o.Format, "output", "o", "format of the output: table or json")
	return o
}

func parseFormat(s string) (string, error) {
	if s != "table" && s != "json" {
		return "", errors.New("want table or json")
	}
	return s, nil
}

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
