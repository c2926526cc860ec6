// Package backupcmd implements the commands that save and restore the data: `muster backup`, `muster snapshot`, which
// also runs under the name etcdutl, and `muster restore`.
package backupcmd
