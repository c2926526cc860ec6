package testproc

import (
	"os"
	"path/filepath"
	"slices"
)

// Kind says which command line a server takes.
type Kind int

// These are the kinds of servers.
const (
	KindMuster       Kind = iota // muster serve
	KindEtcd                     // etcd
	KindMusterAsEtcd             // muster serve --etcd-flags
)

// Config says how to run a server. A test may change a member's Config between two runs.
type Config struct {
	Kind    Kind
	Program string   // path of the server
	Flags   []string // follow the flags for the name, the data directory, the addresses and TLS
	Prefix  []string // precedes the program, such as "ip netns exec NAME"
	Wrap    Wrapper  // may be nil

	ClientTLS, PeerTLS *TLSFiles // nil means plain text
}

// TLSFiles holds the paths of the PEM files for mutual TLS on a server's port. Clients need a certificate signed by
// CA, and may reuse the server's Cert and Key.
type TLSFiles struct{ CA, Cert, Key string }

// A Wrapper wraps the start of a process, for example to slow down its syncs (see delay.Delay.Syncs).
type Wrapper func(start func() (ended <-chan struct{}, err error)) error

// Member is one server of a cluster on this machine. It can be stopped and started again.
type Member struct {
	Process
	Config
	Name   string
	Dir    string // data directory
	Client string // host:port
	Peer   string // host:port that the member advertises to its peers

	// PeerListen is the address on which the member listens for its peers, such as behind a relay. The default is Peer.
	PeerListen string
	// Founders lists the members that found the cluster. If it is empty, the member gets no flags for founding or joining.
	Founders []*Member

	logShown bool // see KillAtEnd
}

// MemberAt returns a member with the given addresses, without starting it. Its data directory and its log are in dir.
func MemberAt(dir, name, client, peer string, config Config) *Member {
	config.Flags = slices.Clone(config.Flags)
	return &Member{
		Process: Process{Log: filepath.Join(dir, name+".log")},
		Config:  config,
		Name:    name,
		Dir:     filepath.Join(dir, name),
		Client:  client,
		Peer:    peer,
	}
}

// Start starts the server with [Member.Args], followed by flags. It doesn't wait until the server is ready.
func (m *Member) Start(flags ...string) error { return m.Run(append(m.Args(), flags...)...) }

// Run starts the member's program with exactly the given arguments. It doesn't wait for the program to end.
func (m *Member) Run(args ...string) error {
	words := slices.Concat(m.Prefix, []string{m.Program}, args)
	start := func() (<-chan struct{}, error) {
		err := m.Process.Start(words[0], words[1:]...)
		return m.Done(), err
	}
	if m.Wrap != nil {
		return m.Wrap(start)
	}
	_, err := start()
	return err
}

// Wipe deletes the data directory of a member that doesn't run.
func (m *Member) Wipe() error { return os.RemoveAll(m.Dir) }

// ClientURL returns the URL of the member's client port.
func (m *Member) ClientURL() string { return url(m.ClientTLS, m.Client) }

// PeerURL returns the URL that the member advertises to its peers.
func (m *Member) PeerURL() string { return url(m.PeerTLS, m.Peer) }

func url(tls *TLSFiles, addr string) string {
	if tls != nil {
		return "https://" + addr
	}
	return "http://" + addr
}
