package clustercmd

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
)

// Console returns the command `muster console`.
func Console(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "console",
		Short: "Open the console in a browser",
		Long: `Open the console in a browser, with the credentials of this command. The browser needs no
certificate: the command listens on 127.0.0.1, and forwards the page's requests to a member.

The link works once. The session ends after --ttl, or when you press Ctrl+C. The variable
BROWSER names the program that opens the link.`,
		Example: `  muster console --token-file token
  ssh -t -L 8379:127.0.0.1:8379 m1 muster console --port 8379 --token-file /etc/muster/token`,
	}
	var ttl time.Duration
	config.DurationVar(cmd.Flags(), &ttl, "ttl", time.Hour, "how long the session lasts")
	port := cmd.Flags().Uint16("port", 0, "port to listen on at 127.0.0.1 (default: any free port)")
	noBrowser := cmd.Flags().Bool("no-browser", false, "only print the link")
	return client.ServerCommand(p, cmd, func(ctx context.Context, s *client.Session, _ []string) error {
		if ttl <= 0 {
			return cmdline.Usagef("--ttl %v: must be greater than zero", ttl)
		}
		send, closeIdle := s.Forwarder() //nolint:bodyclose // send is a function, not a response
		defer closeIdle()
		proxy := newProxy(send, s.RequestTimeout(), time.Now().Add(ttl))
		if err := proxy.checkAccess(ctx); err != nil {
			return err
		}
		l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", *port))
		if err != nil {
			return cmdline.WithHint(err, "Choose another --port.")
		}
		server := &http.Server{Handler: proxy, ReadHeaderTimeout: 10 * time.Second}
		defer server.Close()
		return cmdline.Interruptible(cmd.Context(), func(ctx context.Context) error {
			ctx, cancel := context.WithDeadline(ctx, proxy.end)
			defer cancel()
			go func() { _ = server.Serve(l); cancel() }()
			link := "http://" + l.Addr().String() + "/console?code="
			s.Stream()
			if err := s.Print(map[string]any{"url": link + proxy.printedCode, "expires": proxy.end}, func(w io.Writer) {
				fmt.Fprintf(w, "The console is at this link, which works once:\n\n  %s\n\n", link+proxy.printedCode)
				fmt.Fprintf(w, "The session ends in %s, or when you press Ctrl+C.\n", units.FormatDuration(ttl))
			}); err != nil {
				return err
			}
			if !*noBrowser && !openBrowser(p.Env, link+proxy.browserCode) {
				fmt.Fprintf(p.Err, "No browser was found. To open the link on another machine, run there:\n"+
					"  ssh -N -L %d:%s THIS_HOST\n", l.Addr().(*net.TCPAddr).Port, l.Addr())
			}
			<-ctx.Done()
			fmt.Fprintln(p.Err, "The session has ended.")
			return nil
		})
	})
}

// checkAccess returns an error unless the command's credentials can load the web console from a member.
func (p *proxy) checkAccess(ctx context.Context) error {
	resp, err := p.request(ctx, http.MethodGet, "/console", "", nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusOK {
		return nil
	}
	refused := &admin.Error{Message: fmt.Sprintf("%s has no console: %s", resp.Request.URL.Host, resp.Status)}
	_ = json.NewDecoder(resp.Body).Decode(refused) // a member's message replaces the one above
	return refused
}

// openBrowser tries to open link in a web browser, and reports whether it started one. It honors $BROWSER, a list of
// commands in which %s stands for the link.
func openBrowser(env map[string]string, link string) bool {
	commands := filepath.SplitList(env["BROWSER"])
	switch {
	case runtime.GOOS == "darwin":
		commands = append(commands, "open")
	case runtime.GOOS == "windows":
		commands = append(commands, "rundll32 url.dll,FileProtocolHandler")
	case env["DISPLAY"] != "" || env["WAYLAND_DISPLAY"] != "": // otherwise a text browser would use up the link
		commands = append(commands, "xdg-open")
	}
	for _, command := range commands {
		if !strings.Contains(command, "%s") {
			command += " %s"
		}
		args := strings.Fields(strings.ReplaceAll(command, "%s", link))
		browser := exec.Command(args[0], args[1:]...)
		browser.SysProcAttr = detached
		for name, value := range env {
			if !strings.HasPrefix(name, "MUSTER_") && !strings.HasPrefix(name, "ETCD") { // they may hold credentials
				browser.Env = append(browser.Env, name+"="+value)
			}
		}
		if browser.Start() == nil {
			go func() { _ = browser.Wait() }() // if it fails, the printed link still works
			return true
		}
	}
	return false
}
