// Package backups is the service that backs a cluster up to a target.
package backups
