package testproc

import (
	"path/filepath"
	"strings"
)

// Member is one server of a cluster on this machine.
type Member struct {
	Process
	Name   string
	Dir    string // data directory
	Client string // host:port
	Peer   string // host:port
}

// Members returns a Member for each name, without starting any process. addrs must hold two
// addresses per member: client, then peer. The data directories and logs are in dir.
func Members(dir string, addrs []string, names ...string) []*Member {
	all := make([]*Member, len(names))
	for i, name := range names {
		all[i] = &Member{
			Process: Process{Log: filepath.Join(dir, name+".log")},
			Name:    name, Dir: filepath.Join(dir, name), Client: addrs[2*i], Peer: addrs[2*i+1],
		}
	}
	return all
}

// MusterArgs returns the arguments with which muster founds a cluster of all
// the given members, which include m. A single member founds a cluster alone.
func (m *Member) MusterArgs(all []*Member) []string {
	args := []string{"serve", "--name=" + m.Name, "--data-dir=" + m.Dir, "--listen=" + m.Client, "--peer-listen=" + m.Peer}
	if len(all) == 1 {
		return append(args, "--single")
	}
	seeds := make([]string, len(all))
	for i, o := range all {
		seeds[i] = o.Peer
	}
	return append(args, "--seeds="+strings.Join(seeds, ","))
}

// EtcdArgs is like MusterArgs, but returns arguments for etcd. scheme is http, or https
// if the clients use TLS.
func (m *Member) EtcdArgs(scheme string, all []*Member) []string {
	list := make([]string, len(all))
	for i, o := range all {
		list[i] = o.Name + "=http://" + o.Peer
	}
	client, peer := scheme+"://"+m.Client, "http://"+m.Peer
	return []string{
		"--name=" + m.Name, "--data-dir=" + m.Dir,
		"--listen-client-urls=" + client, "--advertise-client-urls=" + client,
		"--listen-peer-urls=" + peer, "--initial-advertise-peer-urls=" + peer,
		"--initial-cluster=" + strings.Join(list, ","), "--initial-cluster-state=new",
	}
}
