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
	if prefix, v := f.version(); prefix == appVersionPrefix {
		return v
	}
	return 0
}

// version splits a feature of the form "muster/NAME=N" after the equals sign. v is 0 for any other feature.
func (f Feature) version() (prefix string, v int) {
	name, digits, ok := strings.Cut(string(f), "=")
	if ok && strings.HasPrefix(name, "muster/") {
		if v, err := strconv.Atoi(digits); err == nil && v > 0 {
			return string(f[:len(name)+1]), v
		}
	}
	return "", 0
}

// Features is a set of features, in any order.
type Features []Feature

// Has reports whether f is in the set. A version, such as an application version, includes all lower ones.
func (s Features) Has(f Feature) bool {
	prefix, v := f.version()
	if v == 0 {
		return slices.Contains(s, f)
	}
	return slices.ContainsFunc(s, func(have Feature) bool {
		havePrefix, haveVersion := have.version()
		return havePrefix == prefix && haveVersion >= v
	})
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
