package main

import (
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// printUsage prints cobra's usage text, with the descriptions of flags wrapped.
//
// A usage template could do the same. But if a program executes any template, the linker
// keeps all exported methods, which adds more than 4 MB to the released binary.
func printUsage(cmd *cobra.Command) error {
	out := cmd.OutOrStderr()
	var buf strings.Builder
	cmd.SetOut(&buf)
	defer cmd.SetOut(out)
	if err := new(cobra.Command).UsageFunc()(cmd); err != nil {
		return err
	}
	text := buf.String()
	for _, flags := range []*pflag.FlagSet{cmd.LocalFlags(), cmd.InheritedFlags()} {
		text = strings.Replace(text, flags.FlagUsages(), flags.FlagUsagesWrapped(100), 1)
	}
	_, err := io.WriteString(out, text)
	return err
}
