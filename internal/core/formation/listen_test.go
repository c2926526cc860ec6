package formation

import (
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/network/wire"
)

// The members of a wiped founder's cluster can't dial it before its name resolves.
func TestSingleFounderListensUntilItsNameResolves(t *testing.T) {
	const never = time.Hour
	for _, c := range []struct {
		addr             string
		resolves, founds time.Duration
		refusal          wire.RefusalCode // until it resolves
	}{
		{"10.0.0.1:2380", never, time.Second, ""},
		{"a:2380", 0, time.Second, ""},
		{"a:2380", 3 * time.Second, 3*time.Second + lateNameWait, ""},
		{"a:2380", 3 * time.Second, 3*time.Second + lateNameWait, wire.RefusedToken},
		{"a:2380", 14 * time.Second, 14*time.Second + lateNameWait, ""},
		{"a:2380", never, maxNameWait, ""},
	} {
		cfg := newWorld().add(c.addr, Single, nil, 1).cfg
		cfg.ListenTicks, cfg.HasHostName = 10, c.addr == "a:2380"
		f, now := New(cfg, Durable{}), time.Duration(0)
		for ; !f.done && now < time.Minute; now += defaultTickMillis * time.Millisecond {
			for _, call := range f.Effects().Calls {
				var refusal *wire.Refusal
				if now >= c.resolves {
					refusal = &wire.Refusal{Code: wire.RefusedSelf}
				} else if c.refusal != "" {
					refusal = &wire.Refusal{Code: c.refusal, Member: [16]byte{1}}
				}
				f.HandleFailure(call.Addr, refusal, "no such host")
			}
			if why := f.Why(); now > time.Second && now < c.resolves && !strings.Contains(why[0].Text, "no such host") {
				t.Fatalf("%+v: after %s: %+v", c, now, why)
			}
			f.Tick()
		}
		if now != c.founds {
			t.Errorf("%+v: founded after %s", c, now)
		}
	}
}
