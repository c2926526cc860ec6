//go:build deploy && linux

package chart

import (
	"net"
	"net/netip"
	"strings"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/musterhq/muster/internal/testkit/testkube"
)

type endpointSlice struct {
	Metadata  metadata
	Endpoints []struct {
		Addresses  []string
		Hostname   string
		Conditions struct{ Ready bool }
	}
}

// lookup returns the addresses for the full DNS name of a service or a pod. Like CoreDNS, it
// uses the ready endpoints of the EndpointSlices. It treats every service as headless.
func (k *kubernetes) lookup(name string) (addrs []string) {
	if name == testkube.Host+".cluster.local" {
		return []string{gateway}
	}
	for _, v := range k.slices.Range {
		s := v.(endpointSlice)
		service := s.Metadata.Labels["kubernetes.io/service-name"] + "." + s.Metadata.Namespace + ".svc.cluster.local"
		for _, e := range s.Endpoints {
			if e.Conditions.Ready && (name == service || name == e.Hostname+"."+service) {
				addrs = append(addrs, e.Addresses...)
			}
		}
	}
	return addrs
}

func (k *kubernetes) startDNS() {
	watch(k, "/apis/discovery.k8s.io/v1/endpointslices", func(s endpointSlice, deleted bool) {
		if deleted {
			s.Endpoints = nil
		}
		k.slices.Store(s.Metadata.UID, s)
	})
	conn, err := net.ListenPacket("udp", gateway+":53")
	check(k.t, err)
	k.t.Cleanup(func() { _ = conn.Close() })
	k.group.Go(func() {
		for buf := make([]byte, 1500); ; {
			n, from, err := conn.ReadFrom(buf)
			if err != nil {
				return
			}
			var query dnsmessage.Message
			if query.Unpack(buf[:n]) != nil || len(query.Questions) != 1 {
				continue
			}
			if b, err := k.respond(query).Pack(); err == nil {
				_, _ = conn.WriteTo(b, from) // the pod may be gone
			}
		}
	})
}

func (k *kubernetes) respond(query dnsmessage.Message) *dnsmessage.Message {
	m := &dnsmessage.Message{Header: dnsmessage.Header{ID: query.ID, Response: true, Authoritative: true, RCode: dnsmessage.RCodeNameError}, Questions: query.Questions}
	q := query.Questions[0]
	for _, addr := range k.lookup(strings.TrimSuffix(q.Name.String(), ".")) {
		m.RCode = dnsmessage.RCodeSuccess
		if q.Type == dnsmessage.TypeA {
			m.Answers = append(m.Answers, dnsmessage.Resource{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class},
				Body:   &dnsmessage.AResource{A: netip.MustParseAddr(addr).As4()},
			})
		}
	}
	return m
}
