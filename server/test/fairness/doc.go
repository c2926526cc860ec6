// Package fairness tests, with whole servers in virtual time, that one client's load doesn't delay another client.
package fairness
