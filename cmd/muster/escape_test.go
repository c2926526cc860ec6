package main

import (
	"strings"
	"testing"
)

func TestEscape(t *testing.T) {
	for in, want := range map[string]string{
		`zürich "1" \ 東京`:    `zürich "1" \ 東京`,
		"a\x1b[2J\r\n\t\x7f": `a\x1b[2J\r\n\t\x7f`,
		"\xff\u009b\u202e\"": `\xff\u009b\u202e"`,
	} {
		if got := escape(in); got != want {
			t.Errorf("escape(%q) = %s, want %s", in, got, want)
		}
	}
}

func TestTextOfOtherUsersIsEscaped(t *testing.T) {
	fill := strings.NewReplacer("TEXT", `x\u001b[2J\r\nforged`, "CLUSTER", "00000000000000090000000000000000", "ONE", "0000000000000001").Replace
	const member = `{"id":"ONE","name":"TEXT","role":"voter","peer_addr":"TEXT","client_addr":"TEXT","zone":"TEXT","err":"TEXT"}`
	const reasons = `[{"text":"TEXT","way_out":"TEXT"}]`
	e := answering(t, map[string]string{
		"GET /v1/status?cluster=1": fill(`{"cluster":"TEXT","cluster_id":"CLUSTER","leader":"ONE","leader_name":"TEXT","paused":"TEXT",` +
			`"members":[` + member + `]}`),
		"GET /v1/status": fill(`{"cluster_id":"CLUSTER","members":[` + member + `]}`),
		"GET /v1/why?cluster=1": fill(`{"node":"TEXT","cluster":"TEXT","cluster_id":"CLUSTER","state":"TEXT","leader":"TEXT",` +
			`"leader_err":"TEXT","reasons":` + reasons + `,"leader_reasons":` + reasons + `}`),
		"GET /v1/plan":      fill(`{"if":"TEXT","changes":[{"text":"TEXT","why":` + reasons + `}],"waiting":` + reasons + `}`),
		"GET /v1/policy":    fill(`{"settings":{"paused":"TEXT"}}`),
		"GET /version":      fill(`{"muster":"TEXT"}`),
		"POST /v1/leave":    fill(`{"done":"TEXT"}`),
		"POST /v1/transfer": fill(`409|{"code":"refused","error":"TEXT","outcome":"did_not_happen"}`),
	})
	for _, command := range []string{"status", "members", "why", "plan", "policy", "version", "leave", "transfer"} {
		_, out, stderr := runMuster(nil, command, "--endpoint", e)
		if out += stderr; strings.ContainsAny(out, "\x1b\r") || strings.Contains(out, "\nforged") || !strings.Contains(out, `x\x1b[2J`) {
			t.Errorf("muster %s:\n%s", command, out)
		}
	}
}

func TestOneLargeCellDoesNotWidenOtherRows(t *testing.T) {
	var out strings.Builder
	large := strings.Repeat("x", 1<<20)
	table(&out, []string{"KEY", "#SIZE"}, [][]string{{"a", "1"}, {large, "2"}, {"long", "3"}})
	if want := "KEY   SIZE\na        1\n" + large + "     2\nlong     3\n"; out.String() != want {
		t.Errorf("got %d bytes, want %d", out.Len(), len(want))
	}
}
