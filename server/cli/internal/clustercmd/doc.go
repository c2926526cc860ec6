// Package clustercmd implements the commands that are clients of a running cluster. They read and change its keys,
// leases, locks and quotas; its users and roles; its members, leader and policy; and its certificates and tokens.
// The package also has `muster migrate`, and the proxy for the web console.
package clustercmd
