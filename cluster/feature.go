package cluster

import (
	"slices"
	"strconv"
	"strings"
)

// Feature names a change of commands or formats that earlier versions of a program can't
// apply. A cluster must require a feature before it uses it; see Node.Require in package
// muster. Names that begin with "muster/" belong to the library.
type Feature string

const appVersionPrefix = "muster/app-version="

// AppVersion returns the feature that stands for the application version v, which must be
// positive; see Config.AppVersion in package muster.
func AppVersion(v int) Feature { return Feature(appVersionPrefix + strconv.Itoa(v)) }

// AppVersion returns the application version that f stands for, or 0 if f is another feature.
func (f Feature) AppVersion() int {
	if digits, ok := strings.CutPrefix(string(f), appVersionPrefix); ok {
		if v, err := strconv.Atoi(digits); err == nil && v > 0 {
			return v
		}
	}
	return 0
}

// Features is a set of features, in any order.
type Features []Feature

// Has reports whether f is in the set. An application version includes all lower versions.
func (s Features) Has(f Feature) bool {
	if v := f.AppVersion(); v > 0 {
		return v <= s.AppVersion()
	}
	return slices.Contains(s, f)
}

// AppVersion returns the highest application version in the set, or 0 if there is none.
func (s Features) AppVersion() int {
	highest := 0
	for _, f := range s {
		highest = max(highest, f.AppVersion())
	}
	return highest
}

// Without returns the features of s that are not in other.
func (s Features) Without(other Features) Features {
	return slices.DeleteFunc(slices.Clone(s), other.Has)
}

// Guarantees reports whether the cluster refuses every program without f, so that even the members that are down
// support it. That is so if the cluster requires f, or a feature that implies f.
func (s *Status) Guarantees(f Feature) bool {
	// A standby region may be unreachable for days, and can't confirm a feature meanwhile. But every release with the
	// setting voter-zones has these older features too.
	older := f == featureNodeRoles || f == "muster/typed-format-2"
	return s.Features.Has(f) || older && s.Features.Has("muster/voter-zones")
}
