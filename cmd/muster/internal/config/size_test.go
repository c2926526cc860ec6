package config

import "testing"

func TestParseSize(t *testing.T) {
	for text, want := range map[string]int64{
		"65536": 65536, "1GiB": 1 << 30, "1.5 mib": 3 << 19, "2GB": 2e9, "512Mi": 512 << 20,
		"0": 0, "-1": 0, "GiB": 0, "1x": 0, "1e3": 0, "1.2.3": 0, "9999999TiB": 0,
	} {
		if got, err := ParseSize(text); got != want || (err == nil) != (want > 0) {
			t.Errorf("ParseSize(%q) = %d, %v; want %d", text, got, err, want)
		}
	}
}
