package budget

import (
	"fmt"
	"testing"
)

func TestOneHostCannotLockOthersOut(t *testing.T) {
	c := NewCount(640)
	if !c.Take("leaks", 640) || c.Take("leaks", 1) {
		t.Fatal("one host must get exactly the limit")
	}
	if c.Take("heavy", 11) {
		t.Error("a heavy user has exceeded the limit")
	}
	light := 0
	for light < 100 && c.Take(fmt.Sprint(light), 10) {
		light++
	}
	if light != 16 {
		t.Errorf("%d light users were admitted, want 16", light)
	}
	if c.Release("leaks", 640); !c.Take("heavy", 480) {
		t.Error("released units are not available")
	}
}
