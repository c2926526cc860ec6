// Package admin is the HTTP API for operators: the routes under /v1/ that `muster status`, `muster
// why` and the other commands use. docs/api.md is the reference.
//
// [Handler] serves the routes for a node, and [Client] calls them. The handler and the client method
// of each route are in the same file.
package admin
