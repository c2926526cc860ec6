package soak

import (
	"errors"
	"math"
	"strings"
	"testing"
	"time"
)

// runOf returns a run whose samples are constant, except for what change does at minute m.
func runOf(duration time.Duration, change func(s *Sample, m float64)) Run {
	r := Run{System: "muster", Duration: duration}
	for at := time.Duration(0); at < duration; at += 10 * time.Second {
		s := Sample{At: at, Data: 20e6, Disk: 300e6, P50: 2, P99: 10, RSS: 200e6, Descriptors: 150, Goroutines: 800}
		s.LogCompactions = math.Floor(at.Minutes() / 6)
		change(&s, at.Minutes())
		r.Samples = append(r.Samples, s)
	}
	return r
}

// sawtooth rises from 0 to 1 in each period.
func sawtooth(m, period float64) float64 { return math.Mod(m, period) / period }

func TestLeaksFail(t *testing.T) {
	for name, c := range map[string]struct {
		want   string
		change func(s *Sample, m float64)
	}{
		"a megabyte a minute":  {Memory.Name, func(s *Sample, m float64) { s.RSS += 1e6 * m }},
		"a late start":         {Memory.Name, func(s *Sample, m float64) { s.RSS += 3e6 * max(0, m-40) }},
		"faster than the data": {Memory.Name, func(s *Sample, m float64) { s.RSS += 4e6 * m; s.Data += int64(1e5 * m) }},
		"under a sawtooth":     {Disk.Name, func(s *Sample, m float64) { s.Disk += int64(4e6*m + 200e6*sawtooth(m, 7)) }},
		"a file a minute":      {Descriptors.Name, func(s *Sample, m float64) { s.Descriptors += m }},
		"three for each fault": {Goroutines.Name, func(s *Sample, m float64) { s.Goroutines += 3 * math.Floor(m/5) }},
		"all updates slow":     {P50.Name, func(s *Sample, m float64) { s.P50 += m / 10 }},
		"some updates slow":    {P99.Name, func(s *Sample, m float64) { s.P99 += 2 * m }},
		"no log compaction":    {"compacted 0 times", func(s *Sample, _ float64) { s.LogCompactions = 0 }},
		"samples end early":    {"samples", func(s *Sample, _ float64) { s.At /= 2 }},
	} {
		if err := runOf(time.Hour, c.change).Check(); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got the error %v, want %q", name, err, c.want)
		}
	}
}

func TestBoundedSeriesPass(t *testing.T) {
	for name, change := range map[string]func(s *Sample, m float64){
		"warm-up":        func(s *Sample, m float64) { s.RSS *= 1 - math.Exp(-m/8) },
		"growing data":   func(s *Sample, m float64) { s.Disk += int64(15e6 * m); s.Data += int64(1e6 * m) },
		"shrinking data": func(s *Sample, m float64) { s.Data -= int64(2e5 * m) },
		"late peaks": func(s *Sample, m float64) {
			if m > 45 && sawtooth(m, 5) < 0.2 {
				s.P99, s.Goroutines = 5000, 3000
			}
		},
	} {
		if err := runOf(time.Hour, change).Check(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	for period := 1.0; period <= 15; period += 0.25 {
		r := runOf(time.Hour, func(s *Sample, m float64) { s.Disk += int64(150e6 * sawtooth(m, period)) })
		if err := r.Check(); err != nil {
			t.Errorf("a sawtooth of %v minutes: %v", period, err)
		}
	}
}

func TestShortRunIsNotJudgedButCanFail(t *testing.T) {
	r := runOf(30*time.Minute, func(*Sample, float64) {})
	if err := r.Check(); !errors.Is(err, ErrTooShort) {
		t.Errorf("got %v, want ErrTooShort", err)
	}
	r.Failed = "a write was lost"
	if err := r.Check(); err == nil || errors.Is(err, ErrTooShort) {
		t.Errorf("got %v, want the failure", err)
	}
}
