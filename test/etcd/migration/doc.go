// Package migration tests migrations between real etcd and muster processes: by snapshot
// and live, in both directions. It uses etcd 3.7, or the release that the flag -etcd names.
package migration
