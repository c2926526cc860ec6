package differential

import (
	"flag"
	"fmt"
	"os"
	"testing"

	"github.com/musterhq/muster/internal/testkit/ramdisk"
)

// waiting is the default for -parallel. It ignores the number of processors, because the
// parallel tests mostly wait.
const waiting = 8

func TestMain(m *testing.M) {
	ramdisk.Use()
	flag.Parse()
	chosen := false
	flag.Visit(func(f *flag.Flag) { chosen = chosen || f.Name == "test.parallel" })
	if !chosen {
		if err := flag.Set("test.parallel", fmt.Sprint(waiting)); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(2)
		}
	}
	os.Exit(m.Run())
}
