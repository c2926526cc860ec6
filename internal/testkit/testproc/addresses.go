package testproc

import (
	"context"
	"errors"
	"regexp"
)

// AnyPort is a listen address that lets the kernel choose the port. [Process.Addresses] returns the actual address.
const AnyPort = "127.0.0.1:0"

// started matches the line in which muster logs its addresses, as text or as JSON.
var started = regexp.MustCompile(`node started.*[ "]addr(?:=|":")([^ "]+).*client_addr(?:=|":")(?:https://)?([^ "]+)[ "]`)

// Addresses waits until the current run of muster has logged the addresses that it has bound, and returns them
// as host:port. The log level must include informational messages.
func (p *Process) Addresses(ctx context.Context) (client, peer string, err error) {
	err = Await(ctx, func() error {
		all := p.Output()
		found := started.FindStringSubmatch(all[min(p.logStart, int64(len(all))):])
		if found == nil {
			return errors.New("muster has not logged its addresses")
		}
		peer, client = found[1], found[2]
		return nil
	}, p)
	return client, peer, err
}
