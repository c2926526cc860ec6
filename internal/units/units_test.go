package units

import (
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"
)

var sizes = map[string]int64{
	"65536": 65536, "0": 0, "-1": -1, "+1": 1, "0x10": 16, "0x1B": 27, "1_000": 1000, "010": 8, "0b11": 3, "0B": 0,
	"1GiB": 1 << 30, "1.5 mib": 3 << 19, "2GB": 2e9, "2g": 2e9, "512Mi": 512 << 20, " 1\u00a0kB\n": 1000, "010K": 1e4,
	"4.35MB": 4_350_000, ".5Ki": 512, "1.K": 1000, "1.1KiB": 1126, "8.589934592e+09": 8 << 30,
	"9223372036854775807B": math.MaxInt64,
}

func TestParseSize(t *testing.T) {
	for text, want := range sizes {
		if got, err := ParseSize(text); got != want || err != nil {
			t.Errorf("%q: got %d, %v; want %d", text, got, err, want)
		}
	}
	for _, text := range []string{
		"", "GiB", "1x", "1iB", "1.2.3", "1,5GB", "1/2", "0.5", "NaN", "1e99", "8192PiB", "9999999TiB", "9223372036854775808",
	} {
		if got, err := ParseSize(text); err == nil {
			t.Errorf("%q is accepted as %d", text, got)
		}
	}
}

func TestParseDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"10s": 10 * time.Second, "0": 0, "1h30m": 90 * time.Minute, "7d": 7 * day, "4w": 28 * day, "1.5d": 36 * time.Hour,
		"1d12h": 36 * time.Hour, "-1d": -day, " 2 Days ": 2 * day, "6mo": 180 * day, "1y": 365 * day, "1d5ms": day + 5e6,
	} {
		if got, err := ParseDuration(text); got != want || err != nil {
			t.Errorf("%q: got %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "10", "d", "1d2", "6M", "1x", "1d-1h", "300y", "200y200y", "99999999999999999999d"} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("%q is accepted as %v", text, got)
		}
	}
}

func TestParseSeconds(t *testing.T) {
	for text, want := range map[string]int64{"90": 90, "010": 10, "1m30s": 90, "1d": 86400, "0": 0, "-1": 0, "1.5s": 0} {
		if got, err := ParseSeconds(text); got != want || (err == nil) != (want > 0) {
			t.Errorf("%q: got %d, %v; want %d", text, got, err, want)
		}
	}
}

// checkText checks that text keeps the meaning that it has to Go's flags, and that errors quote it.
func checkText(t *testing.T, text string) {
	size, sizeErr := ParseSize(text)
	if want, err := strconv.ParseInt(text, 0, 64); err == nil && (size != want || sizeErr != nil) {
		t.Errorf("size %q: got %d, %v; want %d", text, size, sizeErr, want)
	}
	d, durationErr := ParseDuration(text)
	if want, err := time.ParseDuration(text); err == nil && (d != want || durationErr != nil) {
		t.Errorf("duration %q: got %v, %v; want %v", text, d, durationErr, want)
	}
	if (size < 0 || d < 0) && !strings.Contains(text, "-") {
		t.Errorf("%q overflows: %d bytes, %v", text, size, d)
	}
	for _, err := range []error{sizeErr, durationErr} {
		if err != nil && !strings.Contains(err.Error(), strconv.Quote(text)) {
			t.Errorf("the error for %q is: %v", text, err)
		}
	}
	checkRoundTrip(t, size)
	checkRoundTrip(t, int64(d))
}

func checkRoundTrip(t *testing.T, n int64) {
	if got, err := ParseSize(FormatSize(n)); got != n || err != nil {
		t.Errorf("%d is printed as %s, and read as %d, %v", n, FormatSize(n), got, err)
	}
	d := time.Duration(n)
	if got, err := time.ParseDuration(FormatDuration(d)); got != d || err != nil {
		t.Errorf("%v is printed as %s, and read as %v, %v", d, FormatDuration(d), got, err)
	}
}

func TestRandomValues(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	pieces := strings.Split("0,1,7,1024,9223372036,.,-,+,_, ,0x,e,B,k,MiB,Pi,ms,s,m,h,d,w,y,days", ",")
	for range 20_000 {
		text := ""
		for range 1 + r.IntN(5) {
			text += pieces[r.IntN(len(pieces))]
		}
		checkText(t, text)
		checkRoundTrip(t, r.Int64()<<r.IntN(64))

		// Users copy values from the output to flags.
		n := r.Int64() >> (20 + r.IntN(44))
		_, sizeErr := ParseSize(Bytes(n))
		_, durationErr := ParseDuration(Span(n))
		if sizeErr != nil || durationErr != nil {
			t.Error(sizeErr, durationErr)
		}
	}
}

func FuzzSizesAndDurations(f *testing.F) {
	for text := range sizes {
		f.Add(text)
	}
	f.Add("1w2d 3.5 hours")
	f.Fuzz(checkText)
}
