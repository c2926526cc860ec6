package config

import (
	"errors"
	"math"
	"strconv"
	"strings"
)

// sizeUnits maps the units of a size, in lower case, to bytes.
var sizeUnits = map[string]float64{
	"": 1, "b": 1, "kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12, "k": 1e3, "m": 1e6, "g": 1e9, "t": 1e12,
	"kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40, "ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30, "ti": 1 << 40,
}

// ParseSize parses a positive number of bytes, which may have a unit.
func ParseSize(text string) (int64, error) {
	unit := strings.TrimLeft(text, "0123456789.")
	n, err := strconv.ParseFloat(strings.TrimSuffix(text, unit), 64)
	if n *= sizeUnits[strings.ToLower(strings.TrimSpace(unit))]; err != nil || n < 1 || n >= math.MaxInt64 {
		return 0, errors.New("want a size such as 512MiB or 1GiB")
	}
	return int64(n), nil
}
