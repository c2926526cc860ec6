package console

import (
	"cmp"
	"embed"
	"fmt"
	"html"
	"net/http"
	"path"
)

//go:embed page
var page embed.FS

// policy is the page's Content-Security-Policy. It allows only files and requests of the
// page's own origin, and forbids scripts to turn strings into HTML.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// servePage serves one of the page's files.
func servePage(w http.ResponseWriter, r *http.Request) {
	name := cmp.Or(r.PathValue("file"), "index.html")
	content, err := page.ReadFile("page/" + name)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	h := w.Header()
	h.Set("Content-Type", contentType(name))
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cache-Control", "no-cache")
	_, _ = w.Write(content) // it fails when the client has disconnected
}

// contentType returns the media type of one of the page's files. Package mime is not
// used, because its results depend on the settings of the operating system.
func contentType(name string) string {
	switch path.Ext(name) {
	case ".js":
		return "text/javascript; charset=utf-8"
	case ".css":
		return "text/css; charset=utf-8"
	case ".svg":
		return "image/svg+xml"
	default:
		return "text/html; charset=utf-8"
	}
}

// redirectToPage redirects /console/ to /console. The location is relative, like all
// addresses in the page, so that a proxy can serve the console under another path.
func redirectToPage(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Location", "../console")
	w.WriteHeader(http.StatusFound)
}

// refusalPage is the HTML format string for [Refuse]. The page loads no files, because they would be refused too.
const refusalPage = `<!doctype html>
<html lang="en"><title>muster</title><meta name="viewport" content="width=device-width, initial-scale=1">
<style>:root { color-scheme: light dark; font: 1rem/1.5 system-ui } main { max-width: 38rem; margin: 15vh auto; padding: 1rem }
pre { padding: 1rem; border-radius: .5rem; background: #8882; white-space: pre-wrap }</style>
<main><h1>Open the console from a terminal</h1><p>%s</p><p>This command opens a new session in your browser:</p>
<pre>muster console --endpoint HOST:PORT --token-file FILE</pre>
<p>It takes the same flags and variables as <code>muster status</code>. To connect without the command, give the
browser a certificate from <code>muster cert client</code>.</p></main></html>
`

// Refuse responds with an HTML page that says why access is denied, and names the command that opens the console.
func Refuse(w http.ResponseWriter, status int, reason string) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	fmt.Fprintf(w, refusalPage, html.EscapeString(reason))
}
