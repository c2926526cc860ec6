package cmdline

import (
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"
)

// Screen is a terminal whose whole content a command replaces repeatedly.
type Screen struct {
	Out  io.Writer
	Size func() (width, height int) // returns the number of columns and lines that fit now

	shown bool
}

// Screen returns the standard output as a Screen, or nil if it is not a terminal that can move its cursor.
func (p *Process) Screen() *Screen {
	f, ok := Unchecked(p.Out).(*os.File)
	if !ok || !IsTerminal(f) || p.Env["TERM"] == "dumb" {
		return nil
	}
	return &Screen{Out: p.Out, Size: func() (int, int) {
		width, height, err := term.GetSize(int(f.Fd()))
		if err != nil || min(width, height) < 2 {
			width, height = 80, 24
		}
		return width, height - 1 // the last line is for the cursor
	}}
}

// Show replaces the content of the screen by as much of text as fits. It leaves the terminal in its normal mode, so
// a signal may end the process at any time, and the text stays visible afterwards.
func (s *Screen) Show(text string) {
	const (
		home, eraseLine, eraseBelow = "\x1b[H", "\x1b[2K", "\x1b[J"
		wrapOff, wrapOn             = "\x1b[?7l", "\x1b[?7h" // for characters that take two columns
	)
	width, height := s.Size()
	if !s.shown {
		s.shown = true
		fmt.Fprint(s.Out, strings.Repeat("\n", height)) // moves earlier output into the terminal's scrollback
	}
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	for i, line := range lines {
		if chars := []rune(line); len(chars) > width {
			lines[i] = string(chars[:width-1]) + "…"
		}
	}
	text = eraseLine + strings.Join(lines[:min(len(lines), height)], "\n"+eraseLine) + "\n"
	fmt.Fprint(s.Out, home+wrapOff+text+eraseBelow+wrapOn)
}
