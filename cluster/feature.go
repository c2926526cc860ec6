package cluster

import "slices"

// Feature names a change of commands or formats that earlier versions of a program can't
// apply. A cluster must require a feature before it uses it; see Node.Require in package
// muster. Names that begin with "muster/" belong to the library.
type Feature string

// Features is a set of features, in any order.
type Features []Feature

// Has reports whether f is in the set.
func (s Features) Has(f Feature) bool { return slices.Contains(s, f) }

// Without returns the features of s that are not in other.
func (s Features) Without(other Features) Features {
	return slices.DeleteFunc(slices.Clone(s), other.Has)
}
