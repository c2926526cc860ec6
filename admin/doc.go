// Package admin is the HTTP API for operators: the routes under /v1/ that `muster status`, `muster
// why` and the other commands use. docs/reference/api.md is the reference.
//
// A program that embeds muster serves the routes with [Attach]:
//
//	routes := admin.Attach(&cfg)
//	node, err := muster.Start(ctx, cfg, machine)
//	…
//	http.Handle("/v1/", routes.ReadOnly(node))
//	http.Handle("/v1/snapshot", routes.Snapshot(node)) // optional: the whole state, by default only on loopback
//
// [NewHandler] is for programs that need other timeouts or further routes. [Client] calls the routes.
// The handler and the client method of each route are in the same file.
package admin
