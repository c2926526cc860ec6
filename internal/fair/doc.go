// Package fair makes requests take turns, so that a client with many requests doesn't delay a client with few.
//
// Each request belongs to a [Flow]. Wherever a member makes requests wait, they wait in a [Queue]: for the log, for
// a processor, and for the memory of a response. A queue only orders requests. Its owner decides how many may run.
package fair
