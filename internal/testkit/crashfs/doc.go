// Package crashfs is a file system in memory that can lose power, for tests and the
// simulator.
//
// It implements [fsys.FS] and remembers which changes were synced. [FS.Crash] returns
// what the disk might hold after a power failure, and [FS.Kill] what it holds after
// the process was killed. A hook is called before every change, see [FS.SetHook]. It
// can make an image of the disk or make the change fail.
//
//   - The same calls and the same seed give the same image.
//   - Synced data is in every image. Sync and SyncData make a file's content durable,
//     and Sync of a directory makes its names durable. A rename survives either
//     completely or not at all.
//   - Of an unsynced write, any of the sectors of [SectorSize] bytes may survive.
//     Unsynced changes of names may also survive in any order, as POSIX allows.
//   - A disk can have a size in bytes and inodes, see [Capacity].
//   - A failed sync loses the data for good, as on Linux. The data can still be read,
//     but later successful syncs don't write it.
//
// All methods may be called concurrently. Images are independent of the original.
package crashfs
