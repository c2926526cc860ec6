// Command muster runs a member of a cluster, or a whole cluster to try things out, and
// sends requests to running members.
//
// The commands are in server/cli, from where they can import the server's internal packages.
package main

import "github.com/musterhq/muster/server/cli"

func main() { cli.Main() }
