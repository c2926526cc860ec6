package diagnose

import (
	"time"

	"github.com/musterhq/muster/internal/reasoncode"
)

// Diagnostic messages about snapshots and the disk.
var (
	SnapshotSending = reason[func(name string, index uint64, progress string) Reason]("snapshot_sending",
		"this node is sending {name} the snapshot at index {index}: {progress}", transferSlow)
	SnapshotSendingLimited = reason[func(name string, index uint64, progress string) Reason]("snapshot_sending",
		"this node is sending {name} the snapshot at index {index}: {progress}",
		"wait; to make it faster, restart the voters one at a time with a higher {--snapshot-send-rate}")
	SnapshotReceiving = reason[func(index uint64, name, progress string) Reason]("snapshot_receiving",
		"this node is receiving the snapshot at index {index} from {name}: {progress}", transferSlow)
	SnapshotNotSent = reason[func(index uint64, name string, time time.Duration, err error) Reason]("snapshot_not_sent",
		"the snapshot at index {index} did not reach {name}, {time} ago: {error}",
		"fix the cause; the snapshot is sent again by itself, and `muster why` at {name} shows the error there")
	SnapshotNotReceived = reason[func(name string, time time.Duration, err error) Reason]("snapshot_not_received",
		"a snapshot from {name} could not be received, {time} ago: {error}",
		"wait: the transfer continues where it stopped; if it fails again, check the network to {name}")
	SnapshotFailed = reason[func(err error) Reason](reasoncode.SnapshotFailed,
		"this node can't take a snapshot: {error}",
		"fix the cause; the node keeps trying. Until then the log grows, and new members may have to wait")
	SnapshotSlow = reason[func(time time.Duration) Reason]("snapshot_slow",
		"this node has been taking a snapshot for {time}; until it is finished, the log grows", checkDisk)
	DiskStalled = reason[func(time time.Duration) Reason](reasoncode.DiskStalled,
		"the disk of this node has been stalled for {time}: writes to the log don't finish, or take too long", checkDisk)
	DiskStalledCluster = reason[func(time time.Duration) Reason](reasoncode.DiskStalled,
		"the disk of this node has been stalled for {time}: writes to the log don't finish, or take too long; "+
			"until it works again, this node leads only if no other voter can", "")
	DiskWasFull = reason[func() Reason](reasoncode.DiskStalled,
		"the disk of this node was full a moment ago, so writes to the log took too long",
		"wait a few seconds, until the writes have been quick for long enough")
	DiskLow = reason[func(free, total, directory string) Reason]("disk_low",
		"{free} of {total} are free on the disk of {directory}; when it is full, this node takes no more writes",
		"free some space there, outside the data directory; or stop this node and move its data directory to a larger disk")
	DiskReserve = reason[func(available, directory, reserve string) Reason]("disk_reserve",
		"this member has {available} left on the disk of {directory}, including its reserve files, and keeps {reserve} "+
			"for deletes and compactions; puts are refused unless a quorum of other voters has room",
		"compact the history, or delete keys and compact; or free some space there, outside the data directory")
	DiskReserveSpared = reason[func(available, directory, reserve string) Reason]("disk_reserve", "",
		"free some space there, outside the data directory; or stop this member and move its data directory to a larger disk")
	DiskReserveInodes = reason[func(available, directory, reserve string) Reason]("disk_reserve", "",
		"each file takes an inode, whatever its size: delete files of other programs on that file system; "+
			"if all members are short of inodes, and the data directory has most of the files, compact the history")
	DiskReserveSnapshot = reason[func(name, available, reserve string) Reason]("disk_reserve",
		"{name} has {available} left on its disk, and keeps {reserve} to start, and to take or install a snapshot; "+
			"commands are refused unless a quorum of voters has room",
		"free some space there, outside the data directory, or enlarge the disk; "+
			"or let the program delete data. If the state is in a file that never shrinks, such as bbolt's, and deleting "+
			"is not enough, stop one member at a time and compact that file, which is in the folder \"machine\" of its data directory")
	DiskReserveFewInodes = reason[func(name string) Reason]("disk_reserve",
		"{name} has almost no free inodes on its disk; commands are refused unless a quorum of voters has room",
		"each file takes an inode, whatever its size: delete files of other programs on that file system")
	DiskReserveUnsavable = reason[func(name, available, reserve string) Reason]("disk_reserve",
		"{name} can't take a snapshot, so its log has grown until only {available} are left on its disk; "+
			"it keeps {reserve} to start and to take a snapshot. Commands are refused while a voter is in this state",
		"correct the program so that it can save its state, and restart one member at a time; "+
			"each member then takes a snapshot, and commands are accepted again")
	DiskReserveSending = reason[func(name, available, reserve string) Reason]("disk_reserve",
		"{name} has {available} left on its disk, and keeps {reserve} to start and to take a snapshot; "+
			"it can't shorten its log while it sends a snapshot to another member, so commands are refused",
		"wait until the snapshot is sent, or enlarge the disk")
	DiskFull = reason[func(err error) Reason](reasoncode.DiskFull,
		"the disk of this node's data directory is full, and it takes no writes: {error}",
		"free some space there, outside the data directory, or raise the file system's quota; the node then continues by itself")
	DiskFullSnapshot = reason[func(name string, time time.Duration, err error) Reason](reasoncode.DiskFull,
		"a snapshot from {name} could not be received, {time} ago: {error}",
		"free some space on the disk of the data directory; the snapshot is sent again by itself. If the disk can't hold "+
			"both the old data and the snapshot, and the other voters have a quorum, restart this node with an empty data directory")
)

// IsDiskFull reports whether r says that a write of this node waits for space.
func IsDiskFull(r Reason) bool { return r.Code == reasoncode.DiskFull && r.Peer == 0 }
