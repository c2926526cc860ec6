// Package file finds peers in a file with one host:port per line.
//
// Blank lines and comments, which begin with #, are ignored. A line may also have several
// addresses, separated by commas, and http:// before an address. If a line is not an address,
// the provider reports an error with its number, and uses the other lines.
//
// The provider reads the file about once a second. It does not use notifications of the
// operating system, which miss changes of symbolic links, such as those of a Kubernetes
// ConfigMap, and of network file systems.
package file

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/musterhq/muster/discovery"
	"github.com/musterhq/muster/discovery/internal/look"
	"github.com/musterhq/muster/internal/textfile"
)

// Provider reads the addresses in a file.
type Provider struct {
	// Path of the file. Required.
	Path string
	// Every is the approximate time between two reads. Default 1 s.
	Every time.Duration
}

var _ discovery.Provider = (*Provider)(nil)

// Find implements [discovery.Provider].
func (p *Provider) Find(ctx context.Context, _ string, report func([]string, error)) {
	every := p.Every
	if every <= 0 {
		every = time.Second
	}
	var last look.Result
	for ctx.Err() == nil {
		now := look.Found(p.read())
		if !now.Equal(last) {
			now.Report(report)
			last = now
		}
		look.Pause(ctx, every)
	}
}

// String returns "file" and the path.
func (p *Provider) String() string { return "file " + p.Path }

// read returns the addresses in the file, and an error for the invalid lines.
func (p *Provider) read() ([]string, error) {
	if info, err := os.Stat(p.Path); err == nil && !info.Mode().IsRegular() {
		// Refuse anything but a regular file, because opening a pipe could block.
		return nil, fmt.Errorf("%s is not a regular file; put a list of peers there, one host:port per line", p.Path)
	}
	b, err := textfile.Read(p.Path, textfile.MaxSettings)
	if err != nil {
		return nil, fmt.Errorf("%w; the file will be read again", err)
	}
	var addrs []string
	var bad []error
	for i, line := range textfile.Lines(b) {
		n := i + 1
		line, _, _ = strings.Cut(line, "#")
		if err := textfile.CheckUTF8(line); err != nil {
			bad = append(bad, fmt.Errorf("%s:%d: %w", p.Path, n, err))
			continue
		}
		for _, written := range strings.Split(line, ",") {
			if written = strings.TrimSpace(written); written == "" {
				continue
			}
			addr, err := look.Addr(written)
			if err != nil {
				bad = append(bad, fmt.Errorf("%s:%d: %w; a line is host:port, such as 10.0.0.1:2380", p.Path, n, err))
				continue
			}
			addrs = append(addrs, addr)
		}
	}
	return addrs, errors.Join(bad...)
}
