package node

// DiskSpace measures the free and the total space for the data directory, in bytes.
func (n *Node) DiskSpace() (free, total int64, err error) { return n.cfg.DiskSpace() }
