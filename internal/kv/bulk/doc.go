// Package bulk moves whole stores in and out of Pebble. A [Loader] builds a database from a backup or from a file in
// etcd's format, and [Versions] lists a database in the order that this format needs.
//
// A new database is loaded by sorting records and writing its tables directly. Bypassing the memtable means that each
// byte is written to the database only once, however large the database is.
package bulk
