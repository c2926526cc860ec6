package snapshot

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
)

func TestOtherFormatsAreNamedInsideArchives(t *testing.T) {
	library := []byte("MUSTBAK1MUSTSNP1 and the rest")
	for _, file := range [][]byte{library, packed(t, ".gz", library), packed(t, "a.tar.zst", library), packed(t, "a.zip", library)} {
		err := Verify(t.Context(), bytes.NewReader(file))
		if !errors.Is(err, etcdsnap.ErrForeign) || !strings.Contains(err.Error(), "muster.RestoreFrom") {
			t.Errorf("%.8q: %v", file, err)
		}
	}
	_, saved, _ := sample(t, 100)
	must(t, Verify(t.Context(), bytes.NewReader(tarOf(t, entry{"a", library}, entry{"b", saved}))))
}
