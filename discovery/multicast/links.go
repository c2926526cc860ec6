package multicast

import (
	"fmt"
	"net"
	"slices"
	"strings"
)

// link is a network interface with its addresses.
type link struct {
	net.Interface
	addrs string // joined, to compare
}

// links is a list of network interfaces, sorted by index.
type links []link

// usableLinks returns the interfaces that can be used now. If wanted is not empty, it returns only
// those with the given names.
func usableLinks(wanted []string) (links, error) {
	all, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("multicast: %w", err)
	}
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
		usable = append(usable, link{i, fmt.Sprint(addrs)})
	}
	if len(usable) == 0 {
		return nil, noLink(wanted, unusable)
	}
	slices.SortFunc(usable, func(a, b link) int { return a.Index - b.Index })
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

func (l links) String() string {
	names := make([]string, len(l))
	for i := range l {
		names[i] = l[i].Name
	}
	return strings.Join(names, ", ")
}

func (l links) interfaces() []net.Interface {
	out := make([]net.Interface, len(l))
	for i := range l {
		out[i] = l[i].Interface
	}
	return out
}

func (l links) equal(m links) bool {
	return slices.EqualFunc(l, m, func(a, b link) bool {
		return a.Index == b.Index && a.Name == b.Name && a.Flags == b.Flags && a.MTU == b.MTU && a.addrs == b.addrs
	})
}

// loopback reports whether the loopback interface is in l.
func (l links) loopback() bool {
	return slices.ContainsFunc(l, func(i link) bool { return i.Flags&net.FlagLoopback != 0 })
}
