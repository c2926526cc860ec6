package measure

import (
	"io"
	"strings"
	"testing"
)

func TestTablesCompareWithPeers(t *testing.T) {
	r := &Report{Unit: "commands", Systems: []string{"a", "b", "us", "failed"}, Peers: []string{"a", "b"}}
	add := func(system string, clients int, rate float64) {
		w := Window{Ops: int(rate), PerSecond: rate, Max: 1000 / rate, P999: 2, P99: 1, P50: 1, Snapshots: []int{1, 2, 3}}
		r.Samples = append(r.Samples, Sample{System: system, Clients: clients, Round: 1, Window: w})
	}
	add("a", 1, 100)
	add("b", 1, 50)
	add("us", 1, 200)
	add("a", 64, 100)
	add("b", 64, 400)
	add("us", 64, 200)
	for _, c := range []struct {
		write func(io.Writer) error
		want  []string
	}{
		{r.WriteRates, []string{"best peer a b", "us / best peer 2.00x 0.50x", "failed / best peer - -", "per snapshot, b 25 200"}},
		{r.WriteTails, []string{"us 5.0 2.0 1.0 1.0 200 0 [1 2 3]", "us / a 0.50x 1.00x", "us / b 0.25x 1.00x", "failed / a - -"}},
	} {
		var b strings.Builder
		if err := c.write(&b); err != nil {
			t.Fatal(err)
		}
		for _, want := range c.want {
			if !strings.Contains(strings.Join(strings.Fields(b.String()), " "), want) {
				t.Errorf("no %q in\n%s", want, b.String())
			}
		}
	}
}
