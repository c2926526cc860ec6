package certs

import (
	"crypto/x509"
	"slices"
)

// SharesAuthority reports whether h and other trust a common CA. It may miss one if both get their credentials from a
// pki.Source, because an x509.CertPool can't list its CAs. It then checks only whether the pools are equal, or whether
// both pools accept h's or other's own certificate.
func (h *Handshake) SharesAuthority(other *Handshake) bool {
	if h.Roots == nil || other.Roots == nil {
		return false
	}
	return h.Roots.Equal(other.Roots) || slices.ContainsFunc(slices.Concat(h.chains(), other.chains()),
		func(chain []*x509.Certificate) bool { return trusts(h.Roots, chain) && trusts(other.Roots, chain) })
}

// chains returns the chain of the port's own certificate, and a chain for each authority in Files.CA.
func (h *Handshake) chains() [][]*x509.Certificate {
	var own []*x509.Certificate
	for _, der := range h.Certificate.Certificate {
		if c, err := x509.ParseCertificate(der); err == nil {
			own = append(own, c)
		}
	}
	all := [][]*x509.Certificate{own}
	text, _ := ReadFile(h.Files.CA) // Load has read the file, if there is one
	for _, c := range Parse(text) {
		all = append(all, []*x509.Certificate{c})
	}
	return all
}

// trusts reports whether chain verifies against roots, ignoring key usage.
func trusts(roots *x509.CertPool, chain []*x509.Certificate) bool {
	opt := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}
	for _, c := range chain[1:] {
		opt.Intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(opt)
	return err == nil
}
