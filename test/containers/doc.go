// Package containers tests package typed with the trees, lists and maps of other libraries. It is a module of its
// own, so that programs that use muster don't depend on those libraries.
package containers
