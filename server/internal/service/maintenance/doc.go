// Package maintenance has the services that look after the store: they explain alarms, compact the history, compare the
// hashes of the members, and raise the revision after a restore.
package maintenance
