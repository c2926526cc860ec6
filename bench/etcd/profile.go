package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

var notInFileName = regexp.MustCompile(`[^0-9A-Za-z]+`)

// profileFile returns the path for the CPU profile of a load, or "" if none is wanted.
func (s settings) profileFile(srv *servers, load string, round int) string {
	if s.profileDir == "" {
		return ""
	}
	name := fmt.Sprintf("%s %s %s round %d", srv.system.name, load, srv.setup.size, round)
	return filepath.Join(s.profileDir, notInFileName.ReplaceAllString(name, "-")+".pprof")
}

// withProfile calls f, and writes a CPU profile of the leader during that call to file. The profiles of the
// followers get a suffix. If file is "", withProfile only calls f.
func withProfile(ctx context.Context, srv *servers, file string, f func() error) error {
	if file == "" {
		return f()
	}
	conns := map[string]net.Conn{} // by file
	for i := range srv.Members {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", srv.Members[(srv.leader+i)%len(srv.Members)].Client)
		if err != nil {
			return err
		}
		defer conn.Close()
		// There is no telling how long f will take, so request a very long profile. Half-closing the connection later
		// cancels the request, and the server responds with the profile collected so far.
		if _, err := io.WriteString(conn, "GET /debug/pprof/profile?seconds=86400 HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
			return err
		}
		if i == 0 {
			conns[file] = conn
		} else {
			conns[fmt.Sprintf("%s-follower-%d.pprof", strings.TrimSuffix(file, ".pprof"), i)] = conn
		}
	}
	time.Sleep(quietAfterReads) // the profilers start meanwhile
	if err := f(); err != nil {
		return err
	}
	for file, conn := range conns {
		if err := saveProfile(conn, file); err != nil {
			return err
		}
	}
	return nil
}

// saveProfile ends the profile that was requested on conn, and writes it to file.
func saveProfile(conn net.Conn, file string) error {
	if err := errors.Join(conn.(*net.TCPConn).CloseWrite(), conn.SetDeadline(time.Now().Add(startTimeout))); err != nil {
		return err
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return fmt.Errorf("read the profile: %w", err)
	}
	defer resp.Body.Close()
	profile, err := io.ReadAll(resp.Body)
	if err != nil {
		return fmt.Errorf("read the profile: %w", err)
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("read the profile: %s: %s", resp.Status, profile)
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return os.WriteFile(file, profile, 0o644)
}
