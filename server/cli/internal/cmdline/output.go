package cmdline

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/server/internal/config"
)

// Printer prints the result of a command in the format of the flag --output.
type Printer struct {
	io.Writer
	Format string // table or json

	ownJSON bool   // the format is that of --output json, and not etcdctl's JSON
	stream  bool   // see Stream
	held    []byte // see Hold
	outcome
}

// outputFlag is the value of the flag --output. It lets [PrinterOf] find a command's Printer.
type outputFlag struct {
	pflag.Value
	printer *Printer
}

// Set implements pflag.Value.
func (f outputFlag) Set(s string) error {
	f.printer.ownJSON = s == "json"
	return f.Value.Set(s)
}

// NewPrinter registers the flag --output.
func NewPrinter(w io.Writer, flags *pflag.FlagSet) *Printer {
	o := &Printer{Writer: w, Format: "table"}
	config.Kind[string]{Name: "string", Parse: parseFormat}.VarP(flags, &o.Format, "output", "o", "format of the output: table or json")
	f := flags.Lookup("output")
	f.Value = outputFlag{f.Value, o}
	return o
}

// PrinterOf returns the Printer that has registered --output in flags. If there is none, it returns one that discards
// all output.
func PrinterOf(flags *pflag.FlagSet) *Printer {
	if f := flags.Lookup("output"); f != nil {
		return f.Value.(outputFlag).printer
	}
	return &Printer{Writer: io.Discard}
}

// UsagePrinter returns a Printer for the error of a command line that could not be parsed. It reads only --output.
func UsagePrinter(w io.Writer, args []string) *Printer {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	flags.BoolP("help", "h", false, "")
	o := NewPrinter(w, flags)
	for i := 0; i < len(args) && args[i] != "--"; i++ {
		_ = flags.Parse(args[i:min(i+2, len(args))]) // in pairs, because Parse stops at a malformed flag
	}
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

// Print prints v as JSON, or calls text to print it for people. With --output json, a command may call it only once,
// and v is held back until [Printer.Finish], unless the command has called [Printer.Stream].
func (o *Printer) Print(v any, text func(io.Writer)) error {
	if !o.JSON() {
		text(o)
		return nil
	}
	b, err := json.MarshalIndent(v, "", "  ")
	if o.stream {
		b, err = json.Marshal(v)
	}
	switch {
	case err != nil:
	case o.ownJSON && !o.stream:
		o.Hold(b)
	default:
		_, err = fmt.Fprintf(o, "%s\n", b)
	}
	return err
}

// Stream makes [Printer.Print] write each value at once, as one line of JSON. It is for a command that prints several
// values, or that keeps running after it has printed one.
func (o *Printer) Stream() { o.stream = true }

// Hold stores the rest of the JSON document, replacing any text stored earlier. [Printer.Finish] writes it, so a
// document that is written in parts is valid even if the command fails between two parts.
func (o *Printer) Hold(rest []byte) { o.held = rest }

// CompactJSON returns v as one line of JSON.
func CompactJSON(v any) []byte {
	b, _ := json.Marshal(v) // can't fail for messages and their parts
	return b
}
