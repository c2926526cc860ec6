package multicast

import (
	"fmt"
	"net"
	"slices"
	"strings"
)

// links is a set of network interfaces.
type links struct {
	interfaces []net.Interface // sorted by index
	names      []string        // in the same order
	loopback   bool            // the loopback interface is one of them
	state      string          // their settings and addresses; equal sets have the same state
}

// usableLinks returns the interfaces that can be used now. If wanted is not empty, it returns only
// those with the given names.
func usableLinks(wanted []string) (links, error) {
	all, err := net.Interfaces()
	if err != nil {
		return links{}, fmt.Errorf("multicast: %w", err)
	}
	slices.SortFunc(all, func(a, b net.Interface) int { return a.Index - b.Index })
	var usable links
	var unusable []string
	for _, i := range all {
		if len(wanted) > 0 && !slices.Contains(wanted, i.Name) {
			continue
		}
		// On Linux, the loopback interface can multicast although it does not have the flag.
		can := i.Flags&net.FlagUp != 0 && i.Flags&(net.FlagMulticast|net.FlagLoopback) != 0
		addrs, err := i.Addrs()
		if err != nil || !can || len(addrs) == 0 {
			unusable = append(unusable, i.Name)
			continue
		}
		usable.interfaces, usable.names = append(usable.interfaces, i), append(usable.names, i.Name)
		usable.loopback = usable.loopback || i.Flags&net.FlagLoopback != 0
		usable.state += fmt.Sprintln(i.Index, i.Name, i.Flags, i.MTU, addrs)
	}
	if len(usable.interfaces) == 0 {
		return links{}, noLink(wanted, unusable)
	}
	return usable, nil
}

func noLink(wanted, unusable []string) error {
	switch {
	case len(unusable) > 0:
		return fmt.Errorf("multicast: none of the network interfaces %s is up with an address and can multicast; bring one up, "+
			"or find peers another way (dns, srv, file)", strings.Join(unusable, ", "))
	case len(wanted) > 0:
		return fmt.Errorf("multicast: this machine has no network interface %s", strings.Join(wanted, ", "))
	default:
		return fmt.Errorf("multicast: this machine has no network interface; find peers another way (dns, srv, file)")
	}
}

func (l links) String() string { return strings.Join(l.names, ", ") }
