package archive

import (
	"fmt"
	"strconv"
	"time"
	_ "time/tzdata" // for the variable TZ: the container image has no files of zones

	"github.com/musterhq/muster/internal/units"
)

// ParseMoment parses the user's choice of a restore point: a revision, the name of a [Hold], or a time in a format of
// [units.ParseTime]. The words "now" and "newest" give the zero Moment, which selects the newest point.
func (s *Series) ParseMoment(text string, now time.Time) (Moment, error) {
	if text == "now" || text == "newest" {
		return Moment{}, nil
	}
	if revision, err := strconv.ParseInt(text, 10, 64); err == nil {
		if revision < 1 {
			return Moment{}, fmt.Errorf("there is no revision %d: revisions begin at 1", revision)
		}
		return Moment{Revision: revision}, nil
	}
	if hold, ok := s.Hold(text); ok {
		return hold.Moment(), nil
	}
	t, err := units.ParseTime(text, now)
	if err != nil {
		return Moment{}, fmt.Errorf("want a revision, the name of a hold, or a time: %w", err)
	}
	return Moment{Time: t}, nil
}
