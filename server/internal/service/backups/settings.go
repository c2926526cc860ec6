package backups

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/clusterversion"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

// policy is [Settings] in parsed form.
type policy struct {
	Settings // with defaults
	every    time.Duration
	maxLoss  time.Duration // 0: changes are not shipped
	keep     archive.Keep
	grace    time.Duration
}

// Minimum values of the backup settings.
const (
	minEvery      = time.Second
	minMaxLoss    = 100 * time.Millisecond
	minMaxPending = 64 << 10
)

// MaxLossOff is the value of Settings.MaxLoss with which only full backups are taken.
const MaxLossOff = "off"

// ParseMaxLoss reads a value of Settings.MaxLoss. It returns 0 for [MaxLossOff].
func ParseMaxLoss(text string) (time.Duration, error) {
	if text == MaxLossOff {
		return 0, nil
	}
	d, err := parseAtLeast("the maximum loss", text, minMaxLoss)
	if err != nil {
		return 0, fmt.Errorf("%w; %q takes only full backups", err, MaxLossOff)
	}
	return d, nil
}

// ParseMaxPending reads a value for Settings.MaxPending, which is a positive size.
func ParseMaxPending(text string) (int64, error) {
	if digits := strings.TrimLeft(text, "0"); digits != "" && strings.Trim(digits, "0123456789") == "" {
		text = digits // in this setting, a leading zero has never meant an octal number
	}
	n, err := units.ParseSize(text)
	if err == nil && n <= 0 {
		return 0, errors.New("want a size such as 512MiB or 1GiB")
	}
	return n, err
}

// Equal reports whether s and o have the same values.
func (s Settings) Equal(o Settings) bool {
	return s.Config == o.Config && s.Every == o.Every && s.Keep == o.Keep && s.MaxLoss == o.MaxLoss &&
		s.MaxPending == o.MaxPending && s.Grace == o.Grace && s.Separate == o.Separate && slices.Equal(s.Recipients, o.Recipients)
}

// HasAddressOf reports whether s and o have the same location and server. A trailing slash makes no difference.
func (s Settings) HasAddressOf(o Settings) bool { return s.address() == o.address() }

func (s Settings) address() string {
	if s.Location != "" && s.IsDirectory() {
		return filepath.Clean(s.Directory())
	}
	return strings.TrimRight(s.Location, "/") + " " + s.Endpoint
}

// Check returns an error if the backup settings are invalid. It does no I/O.
func (s Settings) Check() error {
	_, err := s.parse()
	return err
}

// withDefaults returns a copy of s with defaults filled in, and with each [None] replaced by the zero value.
func (s Settings) withDefaults() Settings {
	s.Every, s.Keep, s.MaxLoss = cmp.Or(s.Every, DefaultEvery), cmp.Or(s.Keep, DefaultKeep), cmp.Or(s.MaxLoss, DefaultMaxLoss)
	s.MaxPending, s.Grace = cmp.Or(s.MaxPending, DefaultMaxPending), cmp.Or(s.Grace, DefaultGrace)
	if slices.Equal(s.Recipients, []string{None}) {
		s.Recipients = nil
	}
	if s.SSE == None {
		s.SSE = ""
	}
	if s.SSEKeyID == None {
		s.SSEKeyID = ""
	}
	return s
}

// normalized returns s with defaults filled in and durations in canonical form, so that 1d and 24h compare equal.
func (s Settings) normalized() Settings {
	s = s.withDefaults()
	for _, text := range []*string{&s.Every, &s.Grace, &s.MaxLoss} {
		if d, err := units.ParseDuration(*text); err == nil {
			*text = units.FormatDuration(d)
		}
	}
	return s
}

func (s Settings) parse() (p policy, err error) {
	s = s.withDefaults()
	p.Settings = s
	if s.Location == "" {
		return p, errors.New("backups need a target: a directory, or s3://BUCKET/PREFIX")
	}
	if s.CheckKeys() == nil {
		err = archive.CheckRecipients(s.Recipients)
	}
	if err := cmp.Or(s.Config.Check(), err); err != nil {
		return p, err
	}
	if s.IsDirectory() && !filepath.IsAbs(s.Directory()) {
		return p, fmt.Errorf("the directory %q must be an absolute path, because every member uses it", s.Location)
	}
	if s.Separate && !s.IsDirectory() {
		return p, fmt.Errorf("separate directories need a directory as the target, not %s", s.Location)
	}
	if p.every, err = parseAtLeast("every: the time between full backups", s.Every, minEvery); err != nil {
		return p, err
	}
	if p.maxLoss, err = ParseMaxLoss(s.MaxLoss); err != nil {
		return p, fmt.Errorf("max_loss: %w", err)
	}
	if s.MaxPending < minMaxPending {
		return p, fmt.Errorf("max_pending: the limit of pending changes must be at least %s", units.FormatSize(minMaxPending))
	}
	if p.grace, err = parseAtLeast("grace: the grace period", s.Grace, 0); err != nil {
		return p, err
	}
	if units.FormatDuration(p.grace) == DefaultGrace {
		p.Grace = "" // the default is not stored
	}
	p.keep, err = archive.ParseKeep(s.Keep)
	return p, err
}

// clusterVersion returns the version that the cluster needs before it stores the backup settings p.
func (p policy) clusterVersion() clusterversion.Version {
	if p.Separate || p.IsVirtualHosted() {
		return clusterversion.BackupAddressing
	}
	return clusterversion.Baseline
}

func parseAtLeast(what, text string, least time.Duration) (time.Duration, error) {
	d, err := units.ParseDuration(text)
	switch {
	case err != nil:
		return 0, fmt.Errorf("%s: %w", what, err)
	case d < least:
		return 0, fmt.Errorf("%s must be at least %v, not %s", what, least, text)
	}
	return d, nil
}
