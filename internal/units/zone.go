package units

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
)

// zoneFields holds the parts of a timestamp's text that name its time zone. Some programs print more than one.
type zoneFields struct {
	offset       *time.Location // such as +01:00 or UTC
	name         string         // such as Europe/Berlin
	abbreviation string         // such as CET
}

var (
	zoneOffset       = regexp.MustCompile(`(?i)^(?:UTC|GMT)?([+-])(\d\d?)(?::?([0-5]\d))?$`)
	zoneName         = regexp.MustCompile(`^[A-Za-z]+(/[A-Za-z][A-Za-z0-9_+-]*)+$`)
	zoneAbbreviation = regexp.MustCompile(`^[A-Za-z]{3,5}$`)
)

func (z *zoneFields) read(word string) error {
	upper := strings.ToUpper(word)
	switch m := zoneOffset.FindStringSubmatch(word); {
	case upper == "Z" || upper == "UTC" || upper == "GMT":
		return z.setOffset(0)
	case m != nil && atoi(m[2]) <= 14:
		return z.setOffset(atoi(m[1]+"1") * (atoi(m[2])*3600 + atoi(m[3])*60))
	case zoneName.MatchString(word):
		return setOnce(&z.name, word)
	case zoneAbbreviation.MatchString(word):
		return setOnce(&z.abbreviation, upper)
	}
	return errTimeForm
}

func (z *zoneFields) setOffset(seconds int) error {
	if z.offset != nil {
		if _, earlier := (time.Time{}).In(z.offset).Zone(); earlier != seconds {
			return errors.New("it has two different offsets")
		}
	}
	if z.offset = time.UTC; seconds != 0 {
		z.offset = time.FixedZone("", seconds)
	}
	return nil
}

// location returns the time zone that z names, or local if z names none.
func (z *zoneFields) location(local *time.Location) (*time.Location, error) {
	switch {
	case z.offset != nil:
		return z.offset, nil
	case z.name == "":
		return local, nil
	}
	location, err := time.LoadLocation(z.name)
	if err != nil {
		return nil, fmt.Errorf("there is no zone %s; write a name such as Europe/Berlin, or an offset such as +01:00", z.name)
	}
	return location, nil
}

// resolve interprets a wall-clock date and time, passed as a UTC value, as local time in the given location.
func (z *zoneFields) resolve(wall time.Time, location *time.Location) (time.Time, error) {
	// Try the UTC offsets of the day before and the day after. They differ near a change of daylight saving time.
	var all, valid []time.Time
	for _, near := range []time.Time{wall.Add(-day), wall.Add(day)} {
		_, offset := near.In(location).Zone()
		t := wall.Add(-time.Duration(offset) * time.Second)
		if len(all) > 0 && all[0].Equal(t) {
			break
		}
		all = append(all, t.In(time.FixedZone("", offset)))
		abbreviation, actual := t.In(location).Zone()
		if actual == offset && (z.offset != nil || z.abbreviation == "" || strings.EqualFold(z.abbreviation, abbreviation)) {
			valid = append(valid, t.In(location))
		}
	}
	switch {
	case len(valid) == 1:
		return valid[0], nil
	case len(valid) == 2:
		return time.Time{}, fmt.Errorf("it occurs twice, because the clocks were set back; write '%s' or '%s'",
			FormatTime(all[0]), FormatTime(all[1]))
	case z.abbreviation == "" && len(all) == 2:
		return time.Time{}, fmt.Errorf("it does not exist, because the clocks were set forward; write '%s' or '%s'",
			FormatTime(all[0]), FormatTime(all[1]))
	case z.abbreviation == "":
		return time.Time{}, errors.New("the clocks were changed near that time; add an offset such as +01:00")
	}
	return time.Time{}, fmt.Errorf("%s is not the local zone at that time, and abbreviations have several meanings; "+
		"write UTC, an offset such as +01:00, or a name such as Europe/Berlin", z.abbreviation)
}
