package route

import (
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write the tables of docs/reference/api.md")

func TestDocumentationIsGenerated(t *testing.T) {
	const file = "../../../../docs/reference/api.md"
	have, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	want := string(have)
	for _, s := range Sections {
		if s.Name == "" {
			continue
		}
		begin := "<!-- routes: " + s.Name + " -->\n"
		block := regexp.MustCompile("(?s)" + begin + ".*?<!-- end -->")
		if !block.MatchString(want) {
			t.Errorf("docs/reference/api.md lacks the line %q", begin)
		}
		want = block.ReplaceAllLiteralString(want, begin+markdown(s)+"<!-- end -->")
	}
	if *update {
		if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if want != string(have) {
		t.Error("docs/reference/api.md is out of date: run `go test ./server/internal/clientport/route -update`")
	}
}

func markdown(s Section) string {
	who := map[Permission]string{
		Root: "root", Certificate: "own certificate", Anyone: "anyone", Login: "login", Public: "public", AsRPC: "as in gRPC",
		User: "user",
	}
	audit := map[Audit]string{Change: "always", Access: "always", Read: "read", Routine: "refusals", Forwarded: "as in gRPC"}
	var b strings.Builder
	b.WriteString("\n| route | body, response or effect | command | who | audit |\n|---|---|---|---|---|\n")
	for _, r := range s.Routes {
		row := fmt.Sprintf("| `%s` | %s | %s | %s | %s |\n", r.Pattern, r.Doc, r.Command, who[r.Permission], audit[r.Audit])
		b.WriteString(strings.ReplaceAll(row, "|  |", "| |"))
	}
	return b.String() + "\n"
}

// Whoever adds a route and forgets the table must not open it.
func TestUnlistedRouteNeedsRoot(t *testing.T) {
	mux := http.NewServeMux()
	for _, pattern := range []string{"GET /v1/new", "GET /v1/status", "GET /console/{file}", "GET /console/secrets", "POST /v1/leave"} {
		mux.Handle(pattern, http.NotFoundHandler())
	}
	for request, want := range map[string]Permission{
		"GET /v1/new": Root, "HEAD /v1/new": Root, "GET /v1/%6eew": Root, "GET /v1/status/../new": Root, "GET /console/secrets": Root,
		"GET /v1/leave": Root, "GET /v1/status": Anyone, "GET /console/main.js": Login,
	} {
		method, path, _ := strings.Cut(request, " ")
		if got := Find(mux, httptest.NewRequest(method, path, nil)); got.Permission != want || got.OtherSites {
			t.Errorf("%s: %+v, want the permission %d", request, got, want)
		}
	}
}

// A permission that depends on the users can't be checked by a member that may not know them.
func TestRestrictedRoutesNeedAState(t *testing.T) {
	for _, r := range byPattern {
		if r.Permission <= User && r.State == AnyState {
			t.Errorf("%s is checked in any state", r.Pattern)
		}
	}
}
