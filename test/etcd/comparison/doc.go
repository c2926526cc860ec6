// Package comparison runs the same clients through the same events on etcd, on muster's last
// release and on today's build, and counts what goes wrong for the clients. No count of today's
// build may be above the lower of the other two.
package comparison
