// Package access decides whether the client port handles a request at all. It checks the caller's certificate, and the
// Host and Origin of an HTTP request, and it sets a deadline for the request's body.
package access
