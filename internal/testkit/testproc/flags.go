package testproc

import (
	"cmp"
	"slices"
	"strings"
)

// Args returns the arguments with which the member serves. They end with m.Flags.
func (m *Member) Args() []string {
	switch m.Kind {
	case KindEtcd:
		return slices.Concat(m.etcdFlags(), m.Flags)
	case KindMusterAsEtcd:
		return slices.Concat([]string{"serve", "--etcd-flags"}, m.etcdFlags(), m.Flags)
	}
	return slices.Concat([]string{"serve"}, m.musterFlags(), m.Flags)
}

func (m *Member) musterFlags() []string {
	flags := []string{
		"--name=" + m.Name, "--data-dir=" + m.Dir, "--listen=" + m.Client, "--peer-listen=" + cmp.Or(m.PeerListen, m.Peer),
	}
	if m.PeerListen != "" {
		flags = append(flags, "--peer-advertise="+m.Peer)
	}
	if len(m.Founders) == 1 && m.Founders[0] == m {
		flags = append(flags, "--single")
	} else if len(m.Founders) > 0 {
		flags = append(flags, "--seeds="+Seeds(m.Founders))
	}
	if f := m.ClientTLS; f != nil {
		flags = append(flags, "--tls-cert="+f.Cert, "--tls-key="+f.Key, "--tls-ca="+f.CA, "--tls-client-auth")
	}
	if f := m.PeerTLS; f != nil {
		flags = append(flags, "--peer-tls-cert="+f.Cert, "--peer-tls-key="+f.Key, "--peer-tls-ca="+f.CA)
	}
	return flags
}

func (m *Member) etcdFlags() []string {
	flags := []string{
		"--name=" + m.Name, "--data-dir=" + m.Dir,
		"--listen-client-urls=" + m.ClientURL(), "--advertise-client-urls=" + m.ClientURL(),
		"--listen-peer-urls=" + url(m.PeerTLS, cmp.Or(m.PeerListen, m.Peer)), "--initial-advertise-peer-urls=" + m.PeerURL(),
	}
	if len(m.Founders) > 0 {
		flags = append(flags, "--initial-cluster="+InitialCluster(m.Founders), "--initial-cluster-state=new")
	}
	return slices.Concat(flags, m.ClientTLS.etcdFlags("--"), m.PeerTLS.etcdFlags("--peer-"))
}

// etcdFlags returns etcd's flags for the port whose flags begin with prefix. f may be nil.
func (f *TLSFiles) etcdFlags(prefix string) []string {
	if f == nil {
		return nil
	}
	return []string{
		prefix + "cert-file=" + f.Cert, prefix + "key-file=" + f.Key, prefix + "trusted-ca-file=" + f.CA,
		prefix + "client-cert-auth",
	}
}

// RestoreArgs returns the arguments that restore a snapshot file into the member's data directory. They are for
// etcdutl if the member is of [KindEtcd], and otherwise for muster. Both keep the revisions.
func (m *Member) RestoreArgs(file string) []string {
	args := []string{"restore", file, "--name=" + m.Name, "--data-dir=" + m.Dir}
	if m.Kind != KindEtcd {
		return append(args, "--bump-revision=0")
	}
	args = append(args, "--initial-cluster="+InitialCluster(m.Founders), "--initial-advertise-peer-urls="+m.PeerURL())
	return append([]string{"snapshot"}, args...)
}

// Seeds returns the value of muster's flag --seeds that lists the members.
func Seeds(members []*Member) string {
	var list []string
	for _, m := range members {
		list = append(list, m.Peer)
	}
	return strings.Join(list, ",")
}

// InitialCluster returns the value of etcd's flag --initial-cluster that lists the members.
func InitialCluster(members []*Member) string {
	var list []string
	for _, m := range members {
		list = append(list, m.Name+"="+m.PeerURL())
	}
	return strings.Join(list, ",")
}
