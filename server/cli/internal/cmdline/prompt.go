package cmdline

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/musterhq/muster/internal/textfile"
)

// MaxLineBytes limits the input of a command that reads a password or an answer.
const MaxLineBytes = textfile.MaxSettings

// Input returns standard input as a reader that fails if there are more than limit bytes, a multiple of 1 MiB. A command
// that keeps its input in memory must read it in this way, because a pipe may never end.
func (p *Process) Input(limit int64) io.Reader {
	return limitedInput{http.MaxBytesReader(nil, io.NopCloser(p.In), limit)}
}

// TextInput is like [Process.Input], but decodes a file or a pipe with [textfile.NewReader]. A terminal is read as it
// is, because the decoder would hold back a short first line.
func (p *Process) TextInput(limit int64) io.Reader {
	if IsTerminal(p.In) {
		return p.Input(limit)
	}
	return textfile.NewReader(p.Input(limit))
}

type limitedInput struct{ io.Reader }

// Read implements io.Reader.
func (r limitedInput) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	if tooLong, ok := errors.AsType[*http.MaxBytesError](err); ok {
		err = Usagef("the input is longer than %d MiB, the limit of this command", tooLong.Limit>>20)
	}
	return n, err
}

// Confirm asks a question on the terminal, and reports whether the user has typed yes before ctx ended.
func (p *Process) Confirm(ctx context.Context, question string) bool {
	fmt.Fprintf(p.Err, "\n%s [y/N] ", question)
	typed := make(chan string, 1)
	go func() { // a read from a terminal can't be interrupted
		line, err := bufio.NewReader(p.Input(MaxLineBytes)).ReadString('\n')
		if err != nil {
			line = ""
		}
		typed <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case line := <-typed:
		return line == "y" || line == "yes"
	case <-ctx.Done():
		return false
	}
}

// IsTerminal reports whether a reader or a writer is a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// AskPassword prints the question, and reads a password without echoing it. The reader must be a terminal.
func AskPassword(in io.Reader, prompt io.Writer, question string) (string, error) {
	fmt.Fprint(prompt, question)
	b, err := term.ReadPassword(int(in.(*os.File).Fd()))
	fmt.Fprintln(prompt)
	if err != nil {
		return "", fmt.Errorf("read the password: %w", err)
	}
	return string(b), nil
}
