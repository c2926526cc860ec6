package exact

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"reflect"
	"strings"
	"testing"
	"time"
)

func printed(t *testing.T, data []byte) string {
	t.Helper()
	var out bytes.Buffer
	if err := Print(&out, bytes.NewReader(data)); err != nil || !json.Valid(out.Bytes()) {
		t.Errorf("got %.200s, %v", &out, err)
	}
	if Print(new(bytes.Buffer), bytes.NewReader(data[:len(data)-1])) == nil {
		t.Errorf("%.200s was printed without its last byte", &out)
	}
	return out.String()
}

func TestPrintWritesJSONForEveryValue(t *testing.T) {
	type ring struct{ Next *ring }
	cycle, steps := new(ring), []int{1, 2}
	cycle.Next = cycle
	patched := &indexed{Items: map[int]*box[json.RawMessage]{1: {}}}
	patched.first = patched.Items[1]
	for _, c := range []struct {
		value any
		want  string
	}{
		{cycle, `{"Next":{"$ref":0}}`},
		{&cycle, `{"$id":1,"$value":{"Next":{"$ref":1}}}`},
		{&[][]int{steps, steps[1:]}, `{"$of":{"$ref":1},"$part":{"capacity":1,"length":1,"offset":1}}`},
		{patched, `"$fields":{"Items":{"1":{"V":null}}}}`},
		{&[]float64{math.NaN(), math.Inf(-1)}, `["NaN","-Inf"]`},
		{&map[string]string{"\xff": "\xfe"}, `{"{\"$base64\":\"/w==\"}":{"$base64":"/g=="}}`},
		{&[]json.RawMessage{nil, {}, []byte("{"), []byte("[ ]")}, `[null,{"$base64":""},{"$base64":"ew=="},[ ]]`},
		{new(big.Float).SetPrec(200).SetRat(big.NewRat(1, 3)), `{"$base64":"`},
		{new(time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)), `"10000-01-01`},
		{&map[box[string]]int{{"a"}: 1}, `{"{\"V\":\"a\"}":1}`},
		{&map[[2]int]map[bool]map[float64]int{{1, 2}: {true: {0.5: 1}}}, `{"[1,2]":{"true":{"0.5":1}}}`},
	} {
		if got := printed(t, encoded(t, c.value)); !strings.Contains(got, c.want) {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}

func TestPrintNeedsNoTimeZoneDatabase(t *testing.T) {
	berlin, _ := time.LoadLocation("Europe/Berlin")
	data := encoded(t, new(time.Date(2026, 1, 1, 12, 0, 0, 0, berlin)))
	for _, city := range []string{"Berlin", "Utopia"} {
		got := printed(t, bytes.Replace(data, []byte("Berlin"), []byte(city), 1))
		if got != `"2026-01-01T12:00:00+01:00[Europe/`+city+`]"` {
			t.Errorf("got %s", got)
		}
	}
}

func TestPrintOfAValueLargerThanTheBuffer(t *testing.T) {
	var got map[int]box[[]int]
	want := map[int]box[[]int]{}
	for i := range 30_000 {
		want[i] = box[[]int]{[]int{i}}
	}
	if err := json.Unmarshal([]byte(printed(t, encoded(t, &want))), &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %d entries, %v", len(got), err)
	}
}

// summing adds up all fields but one.
type summing struct{ Sum int }

func (s *summing) UnmarshalJSON(data []byte) error {
	var fields map[string]int
	err := json.Unmarshal(data, &fields)
	delete(fields, "Lost")
	for _, n := range fields {
		s.Sum += n
	}
	return err
}

func TestLostFieldIsFoundAmongManyThatMoved(t *testing.T) {
	for moved, want := range map[int]string{200: "Lost: ", 5000: "too many"} {
		fields := map[string]int{"Lost": 1}
		for i := range moved {
			fields[fmt.Sprint("MovedField", i)] = 1
		}
		data, _ := json.Marshal(fields)
		wantError(t, UnmarshalJSON(data, new(summing), Strict), want)
	}
}
