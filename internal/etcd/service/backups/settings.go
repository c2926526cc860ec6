package backups

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/etcd/archive"
)

// policy is [Settings] in parsed form.
type policy struct {
	Settings // with defaults
	every    time.Duration
	maxLoss  time.Duration // 0: changes are not shipped
	keep     archive.Keep
}

// These are the lowest values of the settings.
const (
	minEvery      = time.Second
	minMaxLoss    = 100 * time.Millisecond
	minMaxPending = 64 << 10
)

// MaxLossOff is the value of Settings.MaxLoss with which only full backups are taken.
const MaxLossOff = "off"

// FormatDuration returns d as a value of [Settings]: "1h" rather than "1h0m0s", and "" for 0.
func FormatDuration(d time.Duration) string {
	switch {
	case d == 0:
		return ""
	case d%time.Hour == 0:
		return strings.TrimSuffix(d.String(), "0m0s")
	case d%time.Minute == 0:
		return strings.TrimSuffix(d.String(), "0s")
	}
	return d.String()
}

// Equal reports whether s and o have the same values.
func (s Settings) Equal(o Settings) bool {
	return s.Config == o.Config && s.Every == o.Every && s.Keep == o.Keep && s.MaxLoss == o.MaxLoss &&
		s.MaxPending == o.MaxPending && slices.Equal(s.Recipients, o.Recipients)
}

// Check returns an error if the settings are invalid. It does no I/O.
func (s Settings) Check() error {
	_, err := s.parse()
	return err
}

func (s Settings) parse() (p policy, err error) {
	s.Every, s.Keep, s.MaxLoss = cmp.Or(s.Every, DefaultEvery), cmp.Or(s.Keep, DefaultKeep), cmp.Or(s.MaxLoss, DefaultMaxLoss)
	s.MaxPending = cmp.Or(s.MaxPending, DefaultMaxPending)
	p.Settings = s
	if s.Location == "" {
		return p, errors.New("backups need a target: a directory, or s3://BUCKET/PREFIX")
	}
	if err := cmp.Or(s.Config.Check(), archive.CheckRecipients(s.Recipients)); err != nil {
		return p, err
	}
	if s.IsDirectory() && !filepath.IsAbs(s.Directory()) {
		return p, fmt.Errorf("the directory %q must be an absolute path, because every member uses it", s.Location)
	}
	if p.every, err = parseAtLeast("the time between full backups", s.Every, minEvery); err != nil {
		return p, err
	}
	if s.MaxLoss != MaxLossOff {
		if p.maxLoss, err = parseAtLeast("the maximum loss", s.MaxLoss, minMaxLoss); err != nil {
			return p, fmt.Errorf("%w; \"off\" takes only full backups", err)
		}
	}
	if s.MaxPending < minMaxPending {
		return p, fmt.Errorf("the limit of pending changes must be at least %d bytes", minMaxPending)
	}
	p.keep, err = archive.ParseKeep(s.Keep)
	return p, err
}

func parseAtLeast(what, text string, least time.Duration) (time.Duration, error) {
	d, err := archive.ParseDuration(text)
	switch {
	case err != nil:
		return 0, fmt.Errorf("%s: %w", what, err)
	case d < least:
		return 0, fmt.Errorf("%s must be at least %v, not %s", what, least, text)
	}
	return d, nil
}
