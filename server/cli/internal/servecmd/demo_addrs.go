package servecmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/musterhq/muster/internal/testkit/loopback"
)

// addrsFile is the name of the file that lists the members of a demo.
const addrsFile = "demo.json"

// errDemoDirectory is returned if the data directory has files that were not created by `muster demo`.
var errDemoDirectory = errors.New("not the directory of a demo")

// addrs holds the name and the addresses of a member.
type addrs struct {
	Name   string `json:"name"`
	Client string `json:"client"` // host:port
	Peer   string `json:"peer"`   // host:port
}

// loadAddrs returns the members of an earlier demo in dir, or nil if there was none.
func loadAddrs(dir string) ([]addrs, error) {
	path := filepath.Join(dir, addrsFile)
	b, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		entries, err := os.ReadDir(dir)
		if err == nil && len(entries) > 0 {
			return nil, fmt.Errorf("%s: %w: it is not empty and has no %s; choose another with --data-dir", dir, errDemoDirectory, addrsFile)
		}
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("read the members of the demo: %w", err)
	}
	var all []addrs
	if err := json.Unmarshal(b, &all); err != nil {
		return nil, fmt.Errorf("%s: %w: %w", path, errDemoDirectory, err)
	}
	return all, nil
}

func saveAddrs(dir string, all []addrs) error {
	b, err := json.MarshalIndent(all, "", "  ")
	path := filepath.Join(dir, addrsFile)
	if err == nil {
		err = os.WriteFile(path+".new", append(b, '\n'), 0o640)
	}
	if err == nil {
		err = os.Rename(path+".new", path)
	}
	if err != nil {
		return fmt.Errorf("write the members of the demo: %w", err)
	}
	return nil
}

// extendAddrs returns the list old extended to n members, and reserves every member's
// ports. The first three members get the ports that are usual for a local etcd cluster, if
// those ports are free.
func extendAddrs(ports *loopback.Ports, old []addrs, n int) ([]addrs, error) {
	for _, a := range old {
		for _, addr := range []string{a.Client, a.Peer} {
			if ports.Reserve(addr) != nil {
				return nil, fmt.Errorf("%s needs %s, which is in use: end the other demo if it still runs, "+
					"or choose another directory with --data-dir", a.Name, addr)
			}
		}
	}
	usual := []int{2379, 22379, 32379} // for clients; the next port is for peers
	all := old
	for i := len(old); i < n; i++ {
		a := addrs{Name: fmt.Sprintf("n%d", i+1)}
		for offset, addr := range []*string{&a.Client, &a.Peer} {
			if i < len(usual) {
				*addr = fmt.Sprintf("127.0.0.1:%d", usual[i]+offset)
				if ports.Reserve(*addr) == nil {
					continue
				}
			}
			free, err := ports.ReserveAny(1)
			if err != nil {
				return nil, err
			}
			*addr = free[0]
		}
		all = append(all, a)
	}
	return all, nil
}
