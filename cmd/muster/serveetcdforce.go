package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// forcedFile exists in the data directory if the last start had --force-new-cluster.
const forcedFile = "force-new-cluster"

// forceNewCluster carries out etcd's flag --force-new-cluster before the node starts, and returns a
// warning for the log, or "". force is the value of the flag.
//
// The flag acts only if the previous start didn't have it. etcd drops the other members at each start,
// so a flag that is left in a unit file splits the cluster after members have been added again.
func forceNewCluster(ctx context.Context, dir string, force bool) (warning string, err error) {
	marker := filepath.Join(dir, forcedFile)
	switch _, err := os.Lstat(marker); {
	case err != nil && !force:
		return "", nil
	case !force:
		return "", os.Remove(marker)
	case err == nil:
		return fmt.Sprintf("--force-new-cluster has no effect, because the previous start had it too: remove the flag. "+
			"To give up the other members again, stop this one and run `muster recover force-new --data-dir %s`", dir), nil
	}
	if _, err := os.Lstat(filepath.Join(dir, "state")); err == nil { // else there is no cluster yet
		if warning, err = reform(ctx, dir); err != nil {
			return "", err
		}
	}
	// After a crash before this point, the flag acts again. No member can have been added by then.
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	return warning, writeDurably(marker)
}

// writeDurably creates an empty file that survives a power loss.
func writeDurably(path string) error {
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	return fsys.SyncDir(fsys.OS, filepath.Dir(path))
}

// reform makes the member in dir the only one, unless the other voters run and are a quorum.
func reform(ctx context.Context, dir string) (warning string, err error) {
	stored, err := muster.Inspect(dir)
	if err != nil || stored.ClusterID.IsZero() {
		return "", err
	}
	if running, voters := runningVoters(ctx, &stored); len(running) > voters/2 {
		return "", exit.WithHint(
			exit.Usagef("--force-new-cluster would split the cluster, because a majority of its voters is running: %s",
				strings.Join(running, ", ")),
			"Start this member without the flag, or stop the others first. `muster why` explains what the cluster waits for.")
	}
	r, err := muster.ForceNew(dir, muster.ForceNewOptions{})
	if err != nil {
		return "", exit.WithHint(fmt.Errorf("--force-new-cluster: %w", err),
			fmt.Sprintf("`muster recover force-new --data-dir %s` shows what this member holds, and has more options.", dir))
	}
	return fmt.Sprintf("--force-new-cluster has made this member the only one, and given up %s; remove the flag",
		event.Count(len(r.Lost), "other member")), nil
}

// runningVoters returns the names of the other voters whose peer ports respond, and the number of all voters.
func runningVoters(ctx context.Context, stored *muster.Inspection) (running []string, voters int) {
	responses := make([]bool, len(stored.Members))
	var wg sync.WaitGroup
	for i, m := range stored.Members {
		if m.Role != cluster.Voter {
			continue
		}
		if voters++; m.ID != stored.ID {
			wg.Go(func() { responses[i] = peerPortResponds(ctx, m.PeerAddr) })
		}
	}
	wg.Wait()
	for i, m := range stored.Members {
		if responses[i] {
			running = append(running, m.Name)
		}
	}
	return running, voters
}

// peerPortResponds reports whether a node listens at addr. An accepted connection doesn't show that,
// because a proxy may accept it. A node responds to plain HTTP even if it uses TLS, with a refusal.
func peerPortResponds(ctx context.Context, addr string) bool {
	const timeout, proxyError = 2 * time.Second, "HTTP/1.1 5"
	conn, err := (&net.Dialer{Timeout: timeout}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	err = conn.SetDeadline(time.Now().Add(timeout))
	_, writeErr := fmt.Fprintf(conn, "GET /version HTTP/1.1\r\nHost: %s\r\n\r\n", addr)
	head := make([]byte, len(proxyError))
	_, readErr := io.ReadFull(conn, head)
	return errors.Join(err, writeErr, readErr) == nil && string(head) != proxyError
}
