package measure

import (
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestParseStatus(t *testing.T) {
	status := "Name:\tVmRSS: 1\nVmHWM:\t    3000 kB\nVmRSS:\t    1000 kB\nRssAnon:\t     400 kB\nThreads:\t4\n"
	if u, err := parseStatus(status); err != nil || u.RSS != 1000<<10 || u.Anonymous != 400<<10 || u.PeakRSS != 3000<<10 {
		t.Errorf("got %+v, %v; want 1000 KiB, 400 of them anonymous, with a peak of 3000 KiB", u, err)
	}
	for _, bad := range []string{"", "Name:\tzombie\nThreads:\t1\n", strings.Replace(status, "3000", "x", 1)} {
		if _, err := parseStatus(bad); err == nil {
			t.Errorf("no error for %q", bad)
		}
	}
}

func TestCPUTimeAgreesWithGetrusage(t *testing.T) {
	rusage := func() time.Duration {
		var r syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
			t.Fatal(err)
		}
		return time.Duration(r.Utime.Nano() + r.Stime.Nano())
	}
	before := rusage()
	u, err := Self()
	after := rusage() + 2*time.Microsecond // getrusage rounds both of its times down
	if err != nil || u.CPU < before || u.CPU > after {
		t.Errorf("CPU time %v, %v; want between %v and %v", u.CPU, err, before, after)
	}
	if u.RSS < 1<<20 || u.RSS > 1<<33 {
		t.Errorf("resident %d bytes", u.RSS)
	}
}
