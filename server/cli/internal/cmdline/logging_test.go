package cmdline

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestOpen: each output gets each line once, and files keep their lines.
func TestOpen(t *testing.T) {
	file := filepath.Join(t.TempDir(), "log")
	if err := os.WriteFile(file, []byte("before\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	var stdout, stderr bytes.Buffer
	w, closeAll, err := OpenLog([]string{"stderr", file, "stdout", file, "stderr"}, "", &stdout, &stderr)
	if err != nil {
		t.Fatal(err)
	}
	log, err := NewLogger(w, "info", "text")
	if err != nil {
		t.Fatal(err)
	}
	log.Info("a")
	log.Info("b")
	closeAll()
	written, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if !strings.HasPrefix(string(written), "before\n") || string(written) != "before\n"+stderr.String() || stdout.String() != stderr.String() || strings.Count(stderr.String(), "\n") != 2 {
		t.Errorf("file %q, stdout %q, stderr %q", written, &stdout, &stderr)
	}
	for _, outputs := range [][]string{nil, {"stderr", filepath.Join(file, "below")}} {
		if _, _, err := OpenLog(outputs, "", &stdout, &stderr); err == nil || !strings.Contains(err.Error(), "--log-outputs") {
			t.Errorf("%q: %v", outputs, err)
		}
	}
}

// withStack is an error whose verbose format has a stack trace, like those of Pebble.
type withStack struct{}

func (withStack) Error() string              { return "two words" }
func (withStack) Format(s fmt.State, _ rune) { fmt.Fprint(s, "two words\ngoroutine 1") }

func TestTextLog(t *testing.T) {
	var b bytes.Buffer
	log, err := NewLogger(&b, "info", "text")
	if err != nil {
		t.Fatal(err)
	}
	log.Debug("not shown")
	log.With("node", "n1").WithGroup("g").Info("n2 leads in term 3", "term", 3, "err", withStack{}, slog.Group("in", "a", ""))
	stamp, rest, _ := strings.Cut(b.String(), " INFO ")
	if _, err := time.Parse("2006-01-02 15:04:05.000", stamp); err != nil {
		t.Errorf("time %q: %v", stamp, err)
	}
	if want := " n2 leads in term 3 node=n1 g.term=3 g.err=\"two words\" g.in.a=\"\"\n"; rest != want {
		t.Errorf("%q, want %q", rest, want)
	}
}
