package deps

import "testing"

// Servers that start from copies of one configuration must not share a guard or a monitor.
func TestEditChangesOnlyOneConfiguration(t *testing.T) {
	var original any
	Edit(&original).MemTableBytes = 1
	copied := original
	Edit(&copied).MemTableBytes += 2
	if a, b := Of(original).MemTableBytes, Of(copied).MemTableBytes; a != 1 || b != 3 {
		t.Errorf("the original has %d and the copy has %d, want 1 and 3", a, b)
	}
}
