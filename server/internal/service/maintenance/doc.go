// Package maintenance has the services that look after the store: they explain alarms, compact the history, compare the
// hashes of the members, and switch to a new format.
package maintenance
