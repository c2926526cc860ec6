// Package regions tests what clients see while a cluster moves between regions, in virtual time.
package regions
