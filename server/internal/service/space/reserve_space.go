package space

import "github.com/musterhq/muster/internal/storage/ballast"

type amount = ballast.Amount

// space is one measurement of a member's free disk space and of the size of its store.
type space struct {
	total   amount // zero bytes: unknown; zero inodes: the file system has no such limit
	free    amount
	ballast amount // held by the ballast, and not part of free

	storeBytes int64 // including unflushed data
	tables     int64 // files of the store
	unflushed  int64 // bytes
	rewriting  int64 // bytes of unfinished rewrites; they count as available, because the reserve is meant for them
	rewrites   int64 // number of rewrites so far
}

// marginInodes is the number of inodes that are kept free for a new log segment, a flush, and the files of a snapshot
// other than tables.
const marginInodes = 24

// minTables is the lowest number of SSTables that ballastTarget assumes. Even a small store can have that many after a
// few flushes and a merge.
const minTables = 24

// margin returns the disk space that is kept free for the log, for flushes, and for the puts in flight.
func (s space) margin() amount {
	return amount{Bytes: ballast.Margin(s.total.Bytes), Inodes: marginInodes}
}

// ballastTarget returns how much disk space the ballast files should reserve. It is enough to flush the store, to take
// a snapshot, and to rewrite tables that hold mostly history.
func (s space) ballastTarget() amount {
	return amount{
		Bytes:  min(2<<20+min(2*s.storeBytes, 80<<20)+s.storeBytes/16, s.total.Bytes/8, 512<<20),
		Inodes: min(marginInodes+2*max(s.tables, minTables), s.total.Inodes/4, 512),
	}
}

// needed returns how much disk space the member must keep in reserve, including its ballast files.
//
// Freeing deleted data temporarily takes extra space: the store rewrites its SSTables, and the old ones stay until the
// next snapshot. A store of up to about 256 MiB may be rewritten all at once, doubling its size. A larger store is
// rewritten in steps with snapshots in between, and needs room for only one step.
//
// Each SSTable also needs a spare inode, because snapshots hard-link it, and some file systems count links as inodes.
// `snapshot save` needs no space; see kv.Store.Export.
func (s space) needed() amount {
	rewrite := amount{
		Bytes:  min(s.storeBytes, 256<<20+s.storeBytes/8, 1<<30+s.storeBytes/64),
		Inodes: s.tables + min(s.tables, 256),
	}
	margin, ballast := s.margin(), s.ballastTarget()
	return amount{
		Bytes:  margin.Bytes + s.unflushed + rewrite.Bytes + ballast.Bytes,
		Inodes: margin.Inodes + rewrite.Inodes + ballast.Inodes,
	}
}

// available returns the disk space that the member can use.
func (s space) available() amount {
	return amount{Bytes: s.free.Bytes + s.ballast.Bytes + s.rewriting, Inodes: s.free.Inodes + s.ballast.Inodes}
}

// headroom returns the available disk space beyond the member's reserve. It is negative while space is short.
func (s space) headroom() amount {
	have, need := s.available(), s.needed()
	return amount{Bytes: have.Bytes - need.Bytes, Inodes: have.Inodes - need.Inodes}
}

// less reports whether a has fewer bytes or inodes than b. Each is compared only if the file system limits it.
func (s space) less(a, b amount) bool {
	return s.total.Bytes > 0 && a.Bytes < b.Bytes || s.total.Inodes > 0 && a.Inodes < b.Inodes
}

// tight reports whether disk space is short, or will be soon.
func (s space) tight() bool { return s.less(s.headroom(), s.margin()) }

// fluctuation returns how much the free disk space varies in normal operation, when no keys are deleted: the Raft log
// grows, and each snapshot truncates it.
func (s space) fluctuation() amount { return amount{Bytes: 3 * s.margin().Bytes, Inodes: marginInodes} }

// plentiful reports whether the free disk space beyond the reserve exceeds its normal fluctuation.
func (s space) plentiful() bool { return !s.less(s.headroom(), s.fluctuation()) }

// recoveredFrom reports whether a shortage of bytes or inodes is over. lowest is the minimum headroom above the reserve
// during the shortage. Headroom must have grown by more than its normal fluctuation, or the NOSPACE alarm would flap
// without anyone freeing space.
func (s space) recoveredFrom(lowest amount) bool {
	var want amount
	margin, fluctuation := s.margin(), s.fluctuation()
	if lowest.Bytes < 0 {
		want.Bytes = max(lowest.Bytes+fluctuation.Bytes, margin.Bytes/2)
	}
	if lowest.Inodes < 0 {
		want.Inodes = max(lowest.Inodes+fluctuation.Inodes, margin.Inodes/2)
	}
	return !s.less(s.headroom(), want)
}

// short reports whether the member has less disk space than it must keep in reserve.
func (s space) short() bool { return s.less(s.headroom(), amount{}) }

// nearlyFull reports whether writes will soon have to wait for disk space.
func (s space) nearlyFull() bool { return s.short() && s.less(s.free, s.margin()) }

// allowance returns how many bytes clients may put before the disk is measured again. That is only a fraction of the
// spare disk space, because each byte costs space several times: it is stored in the log, the store and the snapshot,
// and a larger store needs a larger reserve.
func (s space) allowance() int64 {
	if s.total.Bytes == 0 {
		return 1 << 30
	}
	const tableBytes = 128 << 10 // of a small table
	room := s.headroom()
	if s.total.Inodes > 0 && room.Inodes < room.Bytes/tableBytes {
		room.Bytes = room.Inodes * tableBytes
	}
	return max(room.Bytes/8, s.margin().Bytes/8)
}
