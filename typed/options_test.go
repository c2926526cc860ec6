package typed

import (
	"reflect"
	"testing"
)

// Programs compare options with go-cmp and read them with reflection. Both panic on an unexported field.
func TestOptionsHaveOnlyExportedFields(t *testing.T) {
	for _, f := range reflect.VisibleFields(reflect.TypeFor[Options]()) {
		if !f.IsExported() {
			t.Errorf("Options.%s is not exported", f.Name)
		}
	}
}
