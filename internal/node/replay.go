package node

import (
	"crypto/rand"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/statemachine"
)

// A program whose Apply has changed gives the commands in the log other results than those that were acknowledged.
// To notice that, a member saves hashes of its state, and compares them when it replays its log after a start.

// ErrReplayDiffers means that a replay of the log has not led to the state that the member had before.
var ErrReplayDiffers = errors.New("replaying the log has changed acknowledged results")

// maxStopHash limits the delay of Close: if the last hash took longer, the state is not hashed at a stop.
const maxStopHash = time.Second

// hashFile is the document that datadir.Dir.SaveHashes saves.
type hashFile struct {
	// The hashes are valid only while these three fields stay the same.
	Self       cluster.NodeID   `json:"self"`
	Generation uint64           `json:"generation"`
	Features   cluster.Features `json:"features"`

	Writer process     `json:"writer"`
	Hashes []savedHash `json:"hashes"` // sorted by index
}

// savedHash is the hash of the state after one entry of the log.
type savedHash struct {
	Index  uint64 `json:"index"`
	Term   uint64 `json:"term"`
	Sum    uint64 `json:"sum"`
	Agreed bool   `json:"agreed"` // another member had the same hash, or there was no other member
}

// process identifies one run of a program.
type process struct {
	ID      string `json:"id"`
	Program uint32 `json:"program"` // checksum of the executable and the arguments; 0 if unknown
}

var thisProcess = sync.OnceValue(func() process { return process{rand.Text(), programChecksum()} })

func programChecksum() uint32 {
	path, err := os.Executable()
	if err != nil {
		return 0
	}
	f, err := os.Open(path)
	if err != nil {
		return 0
	}
	defer f.Close()
	sum := crc32.NewIEEE()
	if _, err := io.Copy(sum, f); err != nil {
		return 0
	}
	fmt.Fprintf(sum, "%q", os.Args[min(1, len(os.Args)):])
	return sum.Sum32()
}

// mustReproduce reports whether p has to stop if it can't reproduce a hash that writer has saved.
//
// A stop helps only if there is a previous program to go back to. If an unchanged program stopped because it is not
// deterministic, a power failure would leave a cluster of which no member starts.
func (p process) mustReproduce(h savedHash, writer process) bool {
	if p.ID == writer.ID || p.Program == 0 || writer.Program == 0 {
		return h.Agreed // it is unknown whether Apply has changed: one process can start different state machines
	}
	return p.Program != writer.Program
}

// replay is the state of the comparison with the saved hashes.
type replay struct {
	// Owned by the applier.
	pending  []savedHash // the hashes that the replay has not reached
	unhashed bool        // commands were applied since the last hash
	refused  bool        // the applier has ended with ErrReplayDiffers

	closedByMachine bool // the state machine has closed the node, and may have skipped a command

	// Owned by the applier until finished is set, and then by saveHashes.
	file hashFile    // as on disk
	kept []savedHash // the hashes that stay in the file until newer ones replace them

	finished atomic.Bool   // no hash is pending, so the file may be replaced
	changed  chan struct{} // notifies keepHashesSaved
	differs  atomic.Uint64 // index of a difference that has not stopped the node, or 0
}

// hashesState reports whether the node uses hashes of the state.
func (n *Node) hashesState() bool {
	_, ok := n.cfg.Disk.Machine.(statemachine.Hasher)
	return ok && n.cfg.HashInterval > 0
}

// newHashFile returns the file that this node would write, without hashes.
func (n *Node) newHashFile() hashFile {
	return hashFile{
		Self:       n.cfg.Self.NodeID,
		Generation: n.live.view.Load().Status.Generation,
		Features:   slices.Compact(slices.Sorted(slices.Values(n.cfg.Features))),
		Writer:     thisProcess(),
	}
}

// loadHashes finds the saved hashes that a replay from start will reach.
func (n *Node) loadHashes(start *member.Start) {
	r, own := &n.replay, n.newHashFile()
	if _, err := n.cfg.Dir.LoadHashes(&r.file); err != nil {
		n.log.Warn("the saved hashes can't be read, so the replay of the log is not checked", "err", err)
		r.file = hashFile{}
	}
	if r.file.Self == own.Self && r.file.Generation == own.Generation && slices.Equal(r.file.Features, own.Features) {
		r.pending = slices.DeleteFunc(slices.Clone(r.file.Hashes), func(h savedHash) bool {
			term, err := n.cfg.Disk.Log.Term(h.Index) // the end of the log may have been dropped, and written again
			return h.Index <= max(start.Opened, start.Through) || err != nil || term != h.Term
		})
	}
	r.kept = slices.Clone(r.pending)
}

// checkReplay compares the state with a saved hash, if there is one for its index. The applier calls it after each
// batch, which began with job. It must come before the batch is reported as applied, because that releases reads.
func (n *Node) checkReplay(a *member.Applier, job member.ApplyJob) error {
	r := &n.replay
	if r.finished.Load() || !n.hashesState() {
		return nil
	}
	switch {
	case job.Begin != nil:
		n.loadHashes(job.Begin)
	case job.Restore != nil:
		r.pending, r.kept = nil, nil // the state is now that of another member
	case len(r.pending) > 0 && r.pending[0].Index == a.Through():
		if err := n.compareSaved(); err != nil {
			return err
		}
	}
	if len(r.pending) > 0 {
		a.CheckAt = r.pending[0].Index
		return nil
	}
	a.CheckAt = 0
	r.finished.Store(true)
	wait.Notify(r.changed)
	return nil
}

// compareSaved compares the state with the first pending hash, and removes that hash.
func (n *Node) compareSaved() error {
	r := &n.replay
	saved := r.pending[0]
	r.pending = r.pending[1:]
	switch sum, err := n.hashNow(); {
	case errors.Is(err, statemachine.ErrUnsavable):
	case err != nil:
		return fmt.Errorf("state machine: hash the state at index %d: %w", saved.Index, err)
	case sum == saved.Sum:
		r.unhashed = false
	case thisProcess().mustReproduce(saved, r.file.Writer):
		r.refused = true
		return fmt.Errorf("%w: the state at index %d has another hash than before this start. Apply or Hash has changed "+
			"without a new application version, or is not deterministic, or a snapshot has lost a part of the state. "+
			"Start the previous program; or raise Config.AppVersion, and apply the commands of earlier versions as before. "+
			"To accept the changed state instead, delete %s", ErrReplayDiffers, saved.Index, n.cfg.Dir.HashesPath())
	default:
		r.pending, r.kept = nil, nil
		r.differs.Store(saved.Index)
		why := diagnose.ReplayDiffers(saved.Index)
		n.log.Error(why.Text, "reason", why.Code, "way_out", why.WayOut)
	}
	return nil
}

// hashNow returns the same hash as a round would. It is called by the applier, which waits for the result.
func (n *Node) hashNow() (sum uint64, err error) {
	if n.capture != nil {
		<-n.capture.done
	}
	defer func(began time.Time) { n.hashes.took.Store(int64(time.Since(began))) }(time.Now())
	if capturer, ok := n.cfg.Disk.Machine.(statemachine.Capturer); ok && !n.hashes.inline {
		state, err := capturer.Capture()
		if err != nil {
			return 0, err
		}
		captured, ok := state.(statemachine.Hasher)
		if ok {
			sum, err = captured.Hash()
		}
		if err = errors.Join(err, state.Close()); ok || err != nil {
			return sum, err
		}
	}
	return n.cfg.Disk.Machine.(statemachine.Hasher).Hash()
}

// hashAtStop hashes the state at index when the node is closed, so that the commands since the last round are
// covered too. It is the last step of an applier that has not failed.
func (n *Node) hashAtStop(index uint64) {
	if !n.replay.finished.Load() || !n.replay.unhashed || !n.closed() || n.replay.closedByMachine ||
		time.Duration(n.hashes.took.Load()) > maxStopHash {
		return
	}
	n.callbacks.applying.Store(true)
	defer n.callbacks.applying.Store(false)
	if sum, err := n.hashNow(); err == nil {
		n.recordHash(n.cfg.Self.NodeID, wire.StateHash{Index: index, Sum: sum})
	}
}

// keepHashesSaved saves the hashes after each round, until the node ends.
func (n *Node) keepHashesSaved() {
	for {
		// The other members' hashes usually arrive during the sleep, so that one write is enough.
		if _, err := receive(n.ctx, n, n.replay.changed); err != nil || wait.Sleep(n.ctx, n.cfg.Heartbeat) != nil {
			return
		}
		n.saveHashes()
	}
}

// saveHashes brings the file up to date. The node continues after an error, because an older file is still true.
func (n *Node) saveHashes() {
	r := &n.replay
	if !r.finished.Load() {
		return
	}
	file := n.newHashFile()
	if r.differs.Load() == 0 {
		file.Hashes = n.hashesToSave()
	}
	if len(file.Hashes)+len(r.file.Hashes) == 0 || reflect.DeepEqual(file, r.file) {
		return
	}
	if err := n.cfg.Dir.SaveHashes(file); err != nil {
		n.log.Warn("the hash of the state could not be saved", "err", err)
		return
	}
	r.file = file
}

// hashesToSave returns the newest agreed hash, and a newer hash if there is one. It returns none if the members
// have differed lately: no replay would reproduce the hashes of a program that is not deterministic.
func (n *Node) hashesToSave() []savedHash {
	r, h, alone := &n.replay, &n.hashes, len(n.live.view.Load().Membership.Members) == 1
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, index := range slices.Sorted(maps.Keys(h.rounds)) {
		sums := h.rounds[index].sums
		if len(slices.Compact(slices.Collect(maps.Values(sums)))) > 1 {
			r.kept = nil
			break
		}
		sum, ok := sums[n.cfg.Self.NodeID]
		term, err := n.cfg.Disk.Log.Term(index)
		if ok && err == nil {
			r.kept = append(r.kept, savedHash{Index: index, Term: term, Sum: sum, Agreed: alone || len(sums) > 1})
		}
	}
	var agreed, newest savedHash
	for _, x := range r.kept {
		if x.Agreed && x.Index > agreed.Index {
			agreed = x
		}
		if x.Index > newest.Index {
			newest = x
		}
	}
	r.kept = nil
	if agreed.Index > 0 {
		r.kept = append(r.kept, agreed)
	}
	if newest.Index > agreed.Index {
		r.kept = append(r.kept, newest)
	}
	return slices.Clone(r.kept)
}

// discardReplayed moves the files of the closed state machine aside after ErrReplayDiffers. They hold the changed
// state, with which the next start would replay nothing and notice nothing. Without the files, that start rebuilds the
// state from the snapshot and the log.
func (n *Node) discardReplayed() error {
	dir := n.cfg.Dir
	if files, err := dir.FS().List(dir.MachinePath()); err != nil || len(files) == 0 {
		return err
	}
	return dir.SetAside(datadir.PartMachine)
}

// whyReplay returns a reason if the node runs although its replay has differed.
func (n *Node) whyReplay() []event.Reason {
	if index := n.replay.differs.Load(); index != 0 {
		return []event.Reason{diagnose.About(n.cfg.Self.NodeID, "", diagnose.ReplayDiffers(index))}
	}
	return nil
}
