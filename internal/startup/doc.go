// Package startup holds the settings of a node that are not public.
package startup
