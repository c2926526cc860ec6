package archive

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
)

func TestParseKeep(t *testing.T) {
	for text, want := range map[string]string{
		"24h,7d,4w":        "every moment for 24 hours, one backup per day for 7 days, one per week for 4 weeks",
		"1h30m":            "every moment for 90 minutes",
		"2d, 72h, 6mo, 1y": "every moment for 2 days, one backup per hour for 72 hours, one per month for 6 months, one per year for 1 year",
		"5s,2 minutes":     "every moment for 5 seconds, one backup per minute for 2 minutes",
	} {
		if k, err := ParseKeep(text); err != nil || k.String() != want {
			t.Errorf("%q: got %q, %v; want %q", text, k, err, want)
		}
	}
	for text, want := range map[string]string{
		"": "as in 24h,7d,4w", "7": "as in", "0s": "as in", "-1h": "as in", "24h,": "whole number", "24h,1.5d": "whole number",
		"1h,1d12h": "whole number", "1h,0d": "whole number", "1h,999y": "whole number", "4w,7d": "begin with the shortest",
		"24h,6m": "mo means months",
	} {
		_, err := ParseKeep(text)
		wantError(t, err, want)
	}
}

func FuzzParseKeep(f *testing.F) {
	f.Add("24h,7d,4w")
	f.Add("1.5 days 3s, 6mo,2y")
	var n names
	for i := range 4 {
		n.full(uint64(i+1), minute(i*1000))
	}
	f.Fuzz(func(t *testing.T, text string) {
		if k, err := ParseKeep(text); err == nil && (k.Window <= 0 || len(n.Expired(k, n.Fulls[3].Name)) > 2) {
			t.Errorf("%q is accepted as %q", text, k)
		}
	})
}

func without(s *Series, files []File) *Series {
	gone := map[string]bool{}
	for _, f := range files {
		gone[f.Name] = true
	}
	return s.Without(func(name string) bool { return gone[name] })
}

// A cluster runs for months, with pauses and damaged backups, and applies the policy after each full backup.
func TestRetentionKeepsWhatThePolicyPromises(t *testing.T) {
	for seed := range uint64(depth.Pick(3, 60)) {
		r := rand.New(rand.NewPCG(seed, 0))
		k := must(ParseKeep([]string{"24h,7d,4w", "30h,72h,3mo", "12h,2w,1y"}[seed%3]))
		var n names
		var taken []File // all intact full backups
		now, seq, shipped := epoch, uint64(1), uint64(1)
		for now.Before(epoch.AddDate(0, 5, 0)) {
			if now, seq = now.Add(time.Duration(1+r.IntN(360))*time.Minute), seq+r.Uint64N(2); r.IntN(200) == 0 {
				now = now.Add(9 * 24 * time.Hour)
			}
			if r.IntN(3) > 0 {
				n.changes(shipped, seq, now)
				shipped = seq
				continue
			}
			verified := n.full(seq, now)
			if r.IntN(8) == 0 {
				n.Fulls[len(n.Fulls)-1].Health = Damaged
				continue
			}
			taken = append(taken, verified)
			expired := n.Expired(k, verified.Name)

			// Every moment of the window can be restored, wherever the deletion is interrupted.
			for _, deleted := range [][]File{expired, expired[:r.IntN(len(expired)+1)]} {
				c := newChains(without(&n.Series, deleted).Usable())
				before := newChains(n.Usable())
				for _, back := range []time.Duration{0, k.Window, time.Duration(r.Int64N(int64(k.Window)))} {
					if at := (Moment{Time: now.Add(-back)}); c.plan(at) == nil && before.plan(at) != nil {
						t.Fatalf("seed %d at %v: %v is lost by deleting %v", seed, now, at.Time, deleted)
					}
				}
			}
			n.Series = *without(&n.Series, expired)

			// Each unit of each period in which a backup was taken still has its first one.
			for _, p := range k.periods {
				for i, f := range taken {
					first := i == 0 || p.bucket(f.Time).After(p.bucket(taken[i-1].Time))
					if first && now.Sub(f.Time) <= p.length() && !slices.Contains(n.Fulls, f) {
						t.Fatalf("seed %d at %v: %s was deleted, but %q needs it", seed, now, f.Name, k)
					}
				}
			}
		}
		if len(n.Fulls) > 40 || len(n.Changes) > 40 {
			t.Errorf("seed %d: %q keeps %d full backups and %d files of changes", seed, k, len(n.Fulls), len(n.Changes))
		}
	}
}

func TestTheDefaultPolicyKeepsTheseBackups(t *testing.T) {
	var n names
	k, start := must(ParseKeep("24h,7d,4w")), time.Date(2026, 11, 1, 0, 30, 0, 0, time.UTC)
	for hour := range uint64(44*24 + 13) { // until Tuesday, December 15, 12:30
		now := start.Add(time.Duration(hour) * time.Hour)
		n.changes(hour+1, hour+2, now.Add(-time.Second))
		verified := n.full(hour+2, now)
		n.Series = *without(&n.Series, n.Expired(k, verified.Name))
	}
	var got []string
	for _, f := range n.Fulls[:len(n.Fulls)-24] {
		got = append(got, f.Time.Format("01-02 15"))
	}
	want := []string{
		"11-16 00", "11-23 00", "11-30 00", "12-07 00", // Mondays
		"12-08 00", "12-09 00", "12-10 00", "12-11 00", "12-12 00", "12-13 00", "12-14 00", "12-14 12",
	}
	if !slices.Equal(got, want) || len(n.Changes) != 25 {
		t.Errorf("kept %q and %d files of changes; want %q and 25", got, len(n.Changes), want)
	}
}

func TestTheLastTwoGoodBackupsNeverExpire(t *testing.T) {
	k := must(ParseKeep("1s"))
	for _, clock := range []time.Time{minute(4), minute(1e6), minute(-1e6)} {
		var n names
		oldest, previous, bad := n.full(1, minute(0)), n.full(3, minute(1)), n.full(5, minute(2))
		old := n.changes(1, 2, minute(0))
		n.changes(2, 7, minute(3))
		verified := n.full(7, clock)
		n.full(8, minute(5))
		n.Fulls[2].Health = Damaged

		want := []File{old, oldest}
		if clock.Before(previous.Time) {
			want = nil
		}
		if got := n.Expired(k, verified.Name); !slices.Equal(got, want) {
			t.Errorf("verified at %v: expired %v, want %v", clock, got, want)
		}
		for _, unknown := range []string{"", "other", bad.Name} {
			if got := n.Expired(k, unknown); got != nil {
				t.Errorf("with %q as the verified backup, %v expire", unknown, got)
			}
		}
	}
}

func TestABackupOfAWrongClockDoesNotChangeTheWindow(t *testing.T) {
	for _, wrong := range []time.Time{minute(-1e6), minute(1e6)} {
		for _, odd := range []int{1, 7} {
			var n names
			for i := range 10 {
				if at := minute(i); i == odd {
					n.full(uint64(i+1), wrong)
				} else {
					n.full(uint64(i+1), at)
				}
			}
			got := n.Expired(must(ParseKeep("5m")), n.Fulls[9].Name)
			if len(got) == 0 || got[len(got)-1] != n.Fulls[3] {
				t.Errorf("backup %d is of %v: expired %v; want those up to %s", odd, wrong, got, n.Fulls[3].Name)
			}
		}
	}
}

func TestSupersededEmptyFilesAreRedundant(t *testing.T) {
	var n names
	n.full(1, minute(0))
	first, second := n.changes(1, 1, minute(1)), n.changes(1, 1, minute(2))
	n.changes(1, 2, minute(3))
	n.changes(2, 2, minute(4)) // the last before a gap
	n.full(5, minute(5))
	if got := n.Redundant(); len(got) != 2 || !got[first.Name] || !got[second.Name] {
		t.Errorf("redundant: %v", got)
	}
	n.Changes[2].Health = Damaged
	if got := n.Redundant(); len(got) != 1 || !got[first.Name] {
		t.Errorf("redundant with the next file damaged: %v", got)
	}
}

func TestCovers(t *testing.T) {
	for keep, want := range map[string]bool{
		"24h,7d,4w": true, "90d": true, "48h,28d": true, "1m": false, "24h,4w": false, "12h,7d,4w": false, "7d": false,
	} {
		if got := must(ParseKeep(keep)).Covers(must(ParseKeep("24h,7d,4w"))); got != want {
			t.Errorf("%s: got %t", keep, got)
		}
	}
}
