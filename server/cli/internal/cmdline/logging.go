package cmdline

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"gopkg.in/natefinch/lumberjack.v2"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/config"
)

// NewLogger returns a logger that writes to w and redacts cluster tokens. The format is "text" or "json".
func NewLogger(w io.Writer, level, format string) (*slog.Logger, error) {
	var l slog.Level
	if err := l.UnmarshalText([]byte(level)); err != nil {
		return nil, fmt.Errorf("--log-level %q: want debug, info, warn or error", level)
	}
	w = tokenHider{w}
	switch format {
	case "text":
		out := &output{w: w}
		attrs := slog.NewTextHandler(&out.line, &slog.HandlerOptions{Level: l, ReplaceAttr: withoutHeader})
		return slog.New(&textHandler{out, attrs}), nil
	case "json":
		return slog.New(slog.NewJSONHandler(w, &slog.HandlerOptions{Level: l})), nil
	}
	return nil, fmt.Errorf("--log-format %q: want text or json", format)
}

// tokenHider removes cluster tokens from the lines of a log.
type tokenHider struct{ w io.Writer }

// Write implements io.Writer.
func (h tokenHider) Write(line []byte) (int, error) {
	_, err := io.WriteString(h.w, config.HideTokens(string(line)))
	return len(line), err
}

// textHandler writes lines that begin with the time, the level and the message:
//
//	2026-01-02 15:04:05.678 INFO  n2 leads in term 3 node=n1 term=3
type textHandler struct {
	out          *output
	slog.Handler // writes attributes to out.line
}

// output is the log destination that a handler shares with the handlers derived by WithAttrs and WithGroup.
type output struct {
	mu   sync.Mutex
	line bytes.Buffer
	w    io.Writer
}

// withoutHeader makes slog's handler write attributes only.
func withoutHeader(groups []string, a slog.Attr) slog.Attr {
	if len(groups) == 0 && (a.Key == slog.LevelKey || a.Key == slog.MessageKey) {
		return slog.Attr{}
	}
	if err, ok := a.Value.Any().(error); ok {
		a.Value = slog.StringValue(err.Error()) // slog would add the stack traces of Pebble's errors
	}
	return a
}

// Handle implements slog.Handler.
func (h *textHandler) Handle(ctx context.Context, r slog.Record) error {
	h.out.mu.Lock()
	defer h.out.mu.Unlock()
	line := &h.out.line
	line.Reset()
	fmt.Fprintf(line, "%s %-5s %s ", r.Time.Format("2006-01-02 15:04:05.000"), r.Level, r.Message)
	r.Time = time.Time{} // written above
	if err := h.Handler.Handle(ctx, r); err != nil {
		return err
	}
	_, err := h.out.w.Write(append(bytes.TrimRight(line.Bytes(), " \n"), '\n'))
	return err
}

// WithAttrs implements slog.Handler.
func (h *textHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &textHandler{h.out, h.Handler.WithAttrs(attrs)}
}

// WithGroup implements slog.Handler.
func (h *textHandler) WithGroup(name string) slog.Handler {
	return &textHandler{h.out, h.Handler.WithGroup(name)}
}

// OpenLog returns a writer to all outputs: "stderr", "stdout", and files, to which it
// appends. Call closeFiles at the end. If rotation is not empty, it is etcd's --log-rotation-config-json, and the files
// are rotated.
func OpenLog(outputs []string, rotation string, stdout, stderr io.Writer) (w io.Writer, closeFiles func(), err error) {
	var all writers
	var files []io.Closer
	closeFiles = func() {
		for _, f := range files {
			_ = f.Close() // its lines are written already
		}
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(outputs))) {
		switch name {
		case "stderr":
			all = append(all, stderr)
		case "stdout":
			all = append(all, stdout)
		default:
			f, err := openLogFile(name, rotation)
			if err != nil {
				closeFiles()
				return nil, nil, fmt.Errorf("--log-outputs: %w", err)
			}
			files, all = append(files, f), append(all, f)
		}
	}
	if len(all) == 0 {
		return nil, nil, errNoLog
	}
	return all, closeFiles, nil
}

// openLogFile opens one file for [OpenLog].
func openLogFile(name, rotation string) (io.WriteCloser, error) {
	if rotation == "" {
		// Use O_APPEND, so that logrotate can safely truncate the file.
		return os.OpenFile(name, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644) //nolint:gosec // umask limits who may read it
	}
	f, err := rotatingFile(name, rotation)
	if err == nil {
		_, err = f.Write(nil) // opens the file
	}
	return f, err
}

// rotatingFile returns a log file that is rotated, without opening it.
func rotatingFile(name, rotation string) (*lumberjack.Logger, error) {
	f := new(lumberjack.Logger)
	if err := json.Unmarshal([]byte(rotation), f); err != nil {
		return nil, fmt.Errorf("--log-rotation-config-json: %w", err)
	}
	f.Filename = name
	return f, nil
}

var errNoLog = errors.New("--log-outputs is empty: want stderr, stdout or file names")

// CheckLog returns the error that [OpenLog] would return, but creates no file.
func CheckLog(outputs []string, rotation string) error {
	if len(outputs) == 0 {
		return errNoLog
	}
	for _, name := range outputs {
		if name == "stderr" || name == "stdout" {
			continue
		}
		err := fsys.CheckWrite(name)
		if rotation != "" {
			if errors.Is(err, os.ErrNotExist) { // a rotated log creates its directory
				err = fsys.CheckMkdirAll(filepath.Dir(name))
			}
			_, invalid := rotatingFile(name, rotation)
			err = cmp.Or(invalid, err)
		}
		if err != nil {
			return fmt.Errorf("--log-outputs: %w", err)
		}
	}
	return nil
}

// writers is like io.MultiWriter, but continues with the remaining writers after an error.
type writers []io.Writer

// Write implements io.Writer.
func (ws writers) Write(b []byte) (int, error) {
	var errs []error
	for _, w := range ws {
		_, err := w.Write(b)
		errs = append(errs, err)
	}
	return len(b), errors.Join(errs...)
}
