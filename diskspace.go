package muster

// DiskSpace measures the free and the total space for the data directory, in bytes; see
// [Config.DiskSpace]. It may block while the disk is stalled.
func (n *Node) DiskSpace() (free, total int64, err error) { return n.node().DiskSpace() }
