// Package units reads and prints sizes, durations, times and counts. Every flag, variable, key of a file and
// setting that has a unit is read here; docs/reference/flags.md describes the syntax for users.
//
// An error quotes the text and gives examples. The caller adds the name of the flag or setting.
package units
