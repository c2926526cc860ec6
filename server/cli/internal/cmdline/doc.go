// Package cmdline has what all commands share: their process, with its input, output, log, memory and signals; the
// checks of their arguments; the printing of their results; and their exit codes.
//
// Results are printed as JSON, or as text in which control characters are escaped.
package cmdline
