package units

import (
	"fmt"
	"math/big"
	"regexp"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
)

// sizePrefixes lists the unit prefixes for sizes, in ascending order.
const sizePrefixes = "KMGTP"

// sizeForm matches a size in upper case. Its groups are the number, the prefix, and the I of a binary unit.
var sizeForm = regexp.MustCompile(`^([+-]?(?:\d+\.?\d*|\.\d+)(?:E[+-]?\d\d?)?) ?(?:([` + sizePrefixes + `])(I?))?B?$`)

// ParseSize reads a number of bytes: an integer as in Go, or a decimal number with an optional unit, such as
// 1.5GiB, 512Mi, 2GB or 8e9. It rounds towards zero. The result may be zero or negative.
func ParseSize(text string) (int64, error) {
	trimmed := oneSpace(text)
	if n, err := strconv.ParseInt(trimmed, 0, 64); err == nil {
		return n, nil
	}
	m := sizeForm.FindStringSubmatch(strings.ToUpper(trimmed))
	size, ok := new(big.Rat), false // exact, unlike a float64
	if m != nil {
		_, ok = size.SetString(m[1])
	}
	if !ok {
		return 0, fmt.Errorf("%q: want a size such as 65536, 512MiB or 2GB", text)
	}
	factor := big.NewRat(1000, 1)
	if m[3] != "" {
		factor.SetInt64(1024)
	}
	for range strings.IndexAny(sizePrefixes, m[2]) + 1 {
		size.Mul(size, factor)
	}
	bytes := new(big.Int).Quo(size.Num(), size.Denom())
	switch {
	case !bytes.IsInt64():
		return 0, fmt.Errorf("the size %q is too large; it must be less than 8192PiB", text)
	case bytes.Sign() != size.Sign(): // to many flags, zero means no limit
		return 0, fmt.Errorf("the size %q is less than a byte; write it as in 512MiB or 0.5GiB", text)
	}
	return bytes.Int64(), nil
}

// FormatSize formats n bytes in the largest binary unit that needs no rounding, as in "1536KiB" or "1000".
func FormatSize(n int64) string {
	unit := ""
	for i := 0; i < len(sizePrefixes) && n != 0 && n%1024 == 0; i++ {
		n, unit = n/1024, sizePrefixes[i:i+1]+"iB"
	}
	return strconv.FormatInt(n, 10) + unit
}

// Bytes formats a number of bytes for people, such as 512 B, 1.5 KiB or 12 MiB. A negative number counts as zero.
func Bytes(n int64) string { return humanize.IBytes(uint64(max(n, 0))) }
