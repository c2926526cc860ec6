package exact

import (
	"encoding/binary"
	"fmt"
	"sync"
	"time"
)

// The kinds of time zones in an encoded time.Time.
const (
	zoneUTC   = iota
	zoneLocal // as in package json, it is a fixed zone on a machine whose local offset differs
	zoneFixed
	zoneNamed // from the time zone database
)

// appendTime encodes t as four varints (Unix seconds, nanoseconds, zone offset and location kind) followed by the
// location's name. If portable is true, the location is reduced to its offset, which is machine-independent.
func appendTime(b []byte, t time.Time, portable bool) []byte {
	name, offset := t.Zone()
	kind := zoneFixed
	switch location := t.Location(); {
	case location == time.UTC || portable && offset == 0:
		kind, name = zoneUTC, ""
	case portable:
		name = ""
	case location == time.Local:
		kind, name = zoneLocal, ""
	case !isFixed(t):
		kind, name = zoneNamed, location.String()
	}
	for _, n := range [...]int64{t.Unix(), int64(t.Nanosecond()), int64(offset), int64(kind)} {
		b = binary.AppendVarint(b, n)
	}
	return append(b, name...)
}

// isFixed reports whether the location of t is like one from time.FixedZone.
func isFixed(t time.Time) bool {
	start, end := t.ZoneBounds()
	name, _ := t.Zone()
	return start.IsZero() && end.IsZero() && name == t.Location().String()
}

var locations sync.Map // from name to *time.Location

func parseTime(data []byte) (time.Time, error) {
	var numbers [4]int64
	for i := range numbers {
		x, n := binary.Varint(data)
		if n <= 0 {
			return time.Time{}, errMalformed
		}
		numbers[i], data = x, data[n:]
	}
	t, offset, name := time.Unix(numbers[0], numbers[1]), int(numbers[2]), string(data)
	switch numbers[3] {
	case zoneUTC:
		return t.UTC(), nil
	case zoneLocal:
		if _, local := t.Zone(); local == offset {
			return t, nil
		}
	case zoneNamed:
		location, ok := locations.Load(name)
		if !ok {
			var err error
			if location, err = time.LoadLocation(name); err != nil {
				return t.In(time.FixedZone(name, offset)), fmt.Errorf("%w; import time/tzdata", err) // enough for Print
			}
			locations.Store(name, location)
		}
		return t.In(location.(*time.Location)), nil
	}
	return t.In(time.FixedZone(name, offset)), nil
}

// sameZone reports whether decoded has the time zone of original. If original's zone is time.Local or has no name, only
// the offsets are compared. time.UTC also matches time.Local on a machine that runs in UTC.
func sameZone(original, decoded time.Time) bool {
	_, a := original.Zone()
	name, b := decoded.Zone()
	l := original.Location()
	return a == b && (l == time.Local || l.String() == "" || l.String() == decoded.Location().String() || l == time.UTC && name == "UTC")
}
