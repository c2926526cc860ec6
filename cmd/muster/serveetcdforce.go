package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/cmd/muster/internal/etcddata"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// forcedFile exists in the data directory if the last start had --force-new-cluster.
const forcedFile = "force-new-cluster"

// peerProbeTimeout limits each step of a request to the peer port of another member. It is long, because
// a busy member that is taken for dead would let --force-new-cluster split the cluster.
const peerProbeTimeout = 5 * time.Second

// forceNewCluster carries out etcd's flag --force-new-cluster before the node starts, and returns a
// warning for the log, or "". force is the value of the flag.
//
// The flag acts only if the previous start didn't have it. etcd drops the other members at each start,
// so a flag that is left in a unit file splits the cluster after members have been added again.
func forceNewCluster(ctx context.Context, node *muster.Config, force bool) (warning string, err error) {
	dir := node.DataDir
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
	if etcddata.LacksNode(dir) {
		return "", nil // the start is refused, and the flag must still act when the node's files have been added
	}
	if etcddata.KeepsNode(dir) { // otherwise there is no cluster yet, or its data is about to be moved away
		stored, err := muster.Inspect(dir)
		switch {
		case err != nil:
			return "", err
		case stored.Name != node.Name && stored.Name != etcdMemberName:
			return "", nil // the start refuses the directory of another member
		case !stored.ClusterID.IsZero():
			if warning, err = reform(ctx, &stored); err != nil {
				return "", err
			}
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

// reform makes the inspected member the only one, unless that would split its cluster.
func reform(ctx context.Context, stored *muster.Inspection) (warning string, err error) {
	if cause := whySplit(ctx, stored); cause != "" {
		return "", exit.WithHint(exit.Usagef("--force-new-cluster would split the cluster, because %s", cause),
			"Start this member without the flag, or stop the others first. `muster why` explains what the cluster waits for.")
	}
	r, err := forceNew(ctx, stored.Dir, muster.ForceNewOptions{})
	if err != nil {
		return "", exit.WithHint(fmt.Errorf("--force-new-cluster: %w", err),
			fmt.Sprintf("`muster recover force-new --data-dir %s` shows what this member holds, and has more options.", stored.Dir))
	}
	return fmt.Sprintf("--force-new-cluster has made this member the only one, and given up %s; remove the flag",
		event.Count(len(r.Lost), "other member")), nil
}

// whySplit asks the other members, and returns why they could go on serving beside the inspected one,
// or "" if nothing shows that.
func whySplit(ctx context.Context, stored *muster.Inspection) string {
	responds, lists := make([]bool, len(stored.Members)), make([][]string, len(stored.Members))
	var wg sync.WaitGroup
	for i, m := range stored.Members {
		if m.ID != stored.ID {
			wg.Go(func() { responds[i] = peerPortResponds(ctx, m.PeerAddr) })
			wg.Go(func() { lists[i] = memberNames(ctx, m.PeerAddr) })
		}
	}
	wg.Wait()
	var running []string
	voters := 0
	for i, m := range stored.Members {
		if slices.Contains(lists[i], m.Name) && !slices.Contains(lists[i], stored.Name) {
			return m.Name + " runs without this member: it has re-formed the cluster already, or this member was removed"
		}
		if m.Role != cluster.Voter {
			continue
		}
		if voters++; responds[i] {
			running = append(running, m.Name)
		}
	}
	if len(running) > voters/2 {
		return "a majority of its voters is running: " + strings.Join(running, ", ")
	}
	return ""
}

// memberNames returns the names of the members that the node at the peer address addr lists, or nil.
// A node lists none if its peer port has TLS or a token.
func memberNames(ctx context.Context, addr string) (names []string) {
	ctx, cancel := context.WithTimeout(ctx, peerProbeTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/members", nil)
	if err != nil {
		return nil
	}
	transport := &http.Transport{DisableKeepAlives: true, DialContext: address.NetworkOf(ctx).Dial}
	resp, err := transport.RoundTrip(req) // without a proxy or redirects
	if err != nil {
		return nil
	}
	defer resp.Body.Close()
	var members []struct{ Name string }
	if json.NewDecoder(io.LimitReader(resp.Body, 1<<20)).Decode(&members) != nil {
		return nil
	}
	for _, m := range members {
		names = append(names, m.Name)
	}
	return names
}

// peerPortResponds reports whether a node listens at addr. An accepted connection doesn't show that,
// because a proxy may accept it. A node responds to plain HTTP even if it uses TLS, with a refusal.
func peerPortResponds(ctx context.Context, addr string) bool {
	const proxyError = "HTTP/1.1 5"
	ctx, cancel := context.WithTimeout(ctx, peerProbeTimeout)
	defer cancel()
	conn, err := address.Dial(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	err = conn.SetDeadline(time.Now().Add(peerProbeTimeout))
	_, writeErr := fmt.Fprintf(conn, "GET /version HTTP/1.1\r\nHost: %s\r\n\r\n", addr)
	head := make([]byte, len(proxyError))
	_, readErr := io.ReadFull(conn, head)
	return errors.Join(err, writeErr, readErr) == nil && string(head) != proxyError
}
