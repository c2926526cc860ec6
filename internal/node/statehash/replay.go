package statehash

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/statemachine"
)

// If a program's Apply changes, replaying the log may produce results that differ from those already acknowledged. To
// detect this, a member saves hashes of its state, and checks them when it replays the log at startup.

// ErrReplayDiffers means that a replay of the log has not led to the state that the member had before.
var ErrReplayDiffers = errors.New("replaying the log has changed acknowledged results")

// maxStopHash keeps Close fast: a stopping node skips its final state hash if the previous hash took longer than this.
// The limit doesn't apply to a Summarizer, whose hashes are needed to verify the log replay after an upgrade.
const maxStopHash = time.Second

// hashFile is the content of the file in which a node keeps its state hashes; see datadir.Dir.SaveHashes.
type hashFile struct {
	// The hashes are valid only while these two fields stay the same.
	Self       cluster.NodeID `json:"self"`
	Generation uint64         `json:"generation"`

	// Writer is the process that last replayed the log. Features lists the features of that process's program.
	Writer   process          `json:"writer"`
	Features cluster.Features `json:"features"`

	Unsavable bool `json:"unsavable,omitzero"` // see Hashes.SetUnsavable

	Hashes []savedHash `json:"summaries"` // sorted by index
	// OldHashes holds the hashes of format 1, which is only read.
	OldHashes []savedHash `json:"hashes,omitzero"`
}

// savedHash is the hash of the state after one entry of the log.
type savedHash struct {
	statemachine.Summary

	Index    uint64           `json:"index"`
	Term     uint64           `json:"term"`
	Features cluster.Features `json:"features"` // of the program that has computed the hash
	Agreed   bool             `json:"agreed"`   // another member had the same hash, or there was no other member
}

// programFeatures returns the application version and the program's own features, sorted. It omits muster's features,
// because they don't affect the results of commands.
func programFeatures(all cluster.Features) cluster.Features {
	return slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(all))), func(f cluster.Feature) bool {
		return strings.HasPrefix(string(f), "muster/") && f.AppVersion() == 0
	})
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

// mustReproduce reports whether the node has to stop if replaying its log doesn't yield the saved state hash h.
// features are those of the running program.
//
// If the program has changed since h was saved, stopping lets the operator go back to the previous program. If it is
// unchanged, a mismatch means that it is not deterministic. Stopping would not help then, and would keep all members
// from starting after a power failure.
func (f *hashFile) mustReproduce(h savedHash, features cluster.Features) bool {
	if !slices.Equal(f.Features, features) {
		return true
	}
	p, writer := thisProcess(), f.Writer
	if p.ID == writer.ID || p.Program == 0 || writer.Program == 0 {
		return h.Agreed // it is unknown whether Apply has changed: one process can start different state machines
	}
	return p.Program != writer.Program
}

// replay is the state of a startup check: replaying the log must reproduce the state hashes saved before the restart.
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
	changed  chan struct{} // notifies KeepSaved
	differs  atomic.Uint64 // index of a difference that has not stopped the node, or 0
}

// NoteApplied records that commands have changed the state. It is called by the applier.
func (h *Hashes) NoteApplied() { h.replay.unhashed = true }

// NoteClosedByMachine ends all hashing, because the state machine has closed the node. It is called by the applier.
func (h *Hashes) NoteClosedByMachine() { h.replay.closedByMachine = true }

// newHashFile returns a hashFile with this node's metadata and no hashes yet.
func (h *Hashes) newHashFile() hashFile {
	return hashFile{
		Self:       h.cfg.Self,
		Generation: h.cfg.Node.Status().Generation,
		Features:   programFeatures(h.cfg.Features),
		Writer:     thisProcess(),
		Unsavable:  h.unsavable.Load(),
	}
}

// loadHashes loads the saved state hashes that can be verified while the log is replayed at startup.
func (h *Hashes) loadHashes(start *member.Start) {
	r, own := &h.replay, h.newHashFile()
	if _, err := h.cfg.Dir.LoadHashes(&r.file); err != nil {
		h.cfg.Log.Warn("the saved hashes can't be read, so the replay of the log is not checked", "err", err)
		r.file = hashFile{}
	}
	r.file.Features = programFeatures(r.file.Features)
	for _, old := range r.file.OldHashes {
		old.Features = r.file.Features
		r.file.Hashes = append(r.file.Hashes, old)
	}
	if r.file.Self != own.Self || r.file.Generation != own.Generation {
		return
	}
	r.pending = slices.DeleteFunc(slices.Clone(r.file.Hashes), func(saved savedHash) bool {
		if saved.Features.AppVersion() > own.Features.AppVersion() {
			return true // a rollback must be possible, whatever the later version has done
		}
		term, err := h.cfg.Node.Term(saved.Index) // the end of the log may have been dropped, and written again
		return saved.Index <= max(start.Opened, start.Through) || err != nil || term != saved.Term
	})
	if len(r.pending) == 0 && !slices.Equal(r.file.Features, own.Features) {
		h.cfg.Log.Info(notCompared, "cause", "no hash of this or an earlier version is newer than the stored state")
	}
	r.kept = slices.Clone(r.pending)
}

// CheckReplay compares the state with the hash that was saved for the same log index, if any. The applier calls it
// after each batch, with the batch's first job. The call must precede reporting the batch as applied, which unblocks
// reads.
func (h *Hashes) CheckReplay(a *member.Applier, job member.ApplyJob) error {
	r := &h.replay
	if r.finished.Load() || !h.Enabled() {
		return nil
	}
	switch {
	case job.Begin != nil:
		h.loadHashes(job.Begin)
	case job.Restore != nil:
		r.pending, r.kept = nil, nil // the state is now that of another member
	case len(r.pending) > 0 && r.pending[0].Index == a.Through():
		if err := h.compareSaved(); err != nil {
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

const notCompared = "the replayed state could not be compared with the state before this start"

// compareSaved compares the replayed state with the next hash saved before the restart, and removes that hash from the
// pending list.
func (h *Hashes) compareSaved() error {
	r, features := &h.replay, programFeatures(h.cfg.Features)
	saved := r.pending[0]
	r.pending = r.pending[1:]
	log := h.cfg.Log.With("index", saved.Index)
	replayed, err := h.hashNow()
	if err != nil {
		log.Warn(notCompared, "err", err)
		return hashError(saved.Index, err)
	}
	upgraded := !slices.Equal(saved.Features, features)
	switch c := Compare(saved.Summary, replayed, upgraded); {
	case len(c.Different) > 0 && r.file.Unsavable:
		r.pending, r.kept = nil, nil
		log.Warn("the replayed state has another hash than the one that couldn't be saved; unless this program only "+
			"encodes it in another way, acknowledged results have changed", "parts", c.Different.String())
	case len(c.Different) > 0 && r.file.mustReproduce(saved, features):
		r.refused = true
		return fmt.Errorf("%w: at index %d, the hash of %v is not the same as before this start. %s. "+
			"Start the previous program, or %s. To accept the changed state instead, delete %s",
			ErrReplayDiffers, saved.Index, c.Different, causes(upgraded), Advice, h.cfg.Dir.HashesPath())
	case len(c.Different) > 0:
		r.pending, r.kept = nil, nil
		r.differs.Store(saved.Index)
		why := diagnose.ReplayDiffers(saved.Index)
		log.Error(why.Text, "parts", c.Different.String(), "reason", why.Code, "way_out", why.WayOut)
	case len(c.Uncertain) > 0:
		log.Warn("the replayed state has another hash than before the upgrade; unless this version hashes the state in "+
			"another way, acknowledged results have changed", "parts", c.Uncertain.String(),
			"way_out", "start the previous program, or "+Advice)
	case !c.Compared:
		log.Warn(notCompared, "cause", "the state is hashed in another way")
	case len(c.Skipped) > 0:
		log.Warn(notCompared, "cause", "these parts are not hashed, or in another way", "parts", c.Skipped.String())
	case !upgraded && saved.Method == replayed.Method:
		r.unhashed = false
	}
	return nil
}

// Advice tells the developer how to fix a program that reaches a different state when it replays old commands.
const Advice = "apply old commands as before, and change only those of a higher Config.AppVersion " +
	"(with package typed, test Info.Version; if the state changes on purpose, add a Migration)"

// causes returns a text that lists why replaying the log may have produced a different state.
func causes(upgraded bool) string {
	changed := "The program has changed Apply or Hash without a new application version"
	if upgraded {
		changed = "This version of the program applies old commands differently"
	}
	return changed + ", or is not deterministic, or a snapshot has lost a part of the state"
}

// hashNow hashes the state machine in the same way as for the periodic comparison between members. It is called by the
// applier, which waits for the result.
func (h *Hashes) hashNow() (statemachine.Summary, error) {
	h.cfg.Captures.Wait()
	job, err := h.begin()
	if err != nil {
		return statemachine.Summary{}, err
	}
	summary, err := h.finish(job)
	if job.captured != nil {
		err = errors.Join(err, job.captured.Close())
	}
	return summary, err
}

// AtStop hashes the state at index during shutdown, so that the next start can also verify the commands applied since
// the last periodic hash. The applier calls it just before exiting, except after a failure.
func (h *Hashes) AtStop(index uint64) {
	if !h.replay.finished.Load() || !h.replay.unhashed || h.replay.closedByMachine {
		return
	}
	const unchecked = "the next start can't check the replay of the commands since the last hash"
	if took := time.Duration(h.took.Load()); took > maxStopHash && !h.summarizes {
		h.cfg.Log.Info(unchecked, "cause", "a hash would delay the stop", "took", took)
	} else if summary, err := h.hashNow(); err != nil {
		h.cfg.Log.Warn(unchecked, "err", err)
	} else {
		h.rounds.add(h.cfg.Self, index, summary)
	}
}

// KeepSaved saves the state hashes to disk after each periodic comparison between members, until ctx ends. It waits for
// the given delay before each save.
func (h *Hashes) KeepSaved(ctx context.Context, delay time.Duration) {
	for {
		select {
		case <-h.replay.changed:
		case <-ctx.Done():
			return
		}
		// Wait before saving. The other members' hashes usually arrive meanwhile, so the file is written only once.
		if wait.Sleep(ctx, delay) != nil {
			return
		}
		h.saveHashes()
	}
}

// saveHashes writes the latest state hashes to the data directory. The node continues after an error, because the
// hashes that were saved before are still valid for their log indexes.
func (h *Hashes) saveHashes() {
	r := &h.replay
	if !r.finished.Load() {
		return
	}
	file := h.newHashFile()
	if r.differs.Load() == 0 {
		file.Hashes = h.hashesToSave()
	}
	if len(file.Hashes)+len(r.file.Hashes) == 0 || reflect.DeepEqual(file, r.file) {
		return
	}
	if err := h.cfg.Dir.SaveHashes(file); err != nil {
		h.cfg.Log.Warn("the hash of the state could not be saved", "err", err)
		return
	}
	r.file = file
}

// hashesToSave returns the latest state hash that the members agreed on, plus a newer, unconfirmed one if available. It
// returns nothing after a recent mismatch, because the program may be nondeterministic, so that replaying the log would
// not reproduce the hashes.
func (h *Hashes) hashesToSave() []savedHash {
	r, alone := &h.replay, len(h.cfg.Node.Status().Members) == 1
	h.rounds.mu.Lock()
	defer h.rounds.mu.Unlock()
	for _, index := range slices.Sorted(maps.Keys(h.rounds.byIndex)) {
		sums := h.rounds.byIndex[index].sums(h.cfg.Self)
		if len(slices.Compact(slices.Collect(maps.Values(sums)))) > 1 {
			r.kept = nil
			break
		}
		own, ok := h.rounds.byIndex[index].summaries[h.cfg.Self]
		term, err := h.cfg.Node.Term(index)
		if ok && err == nil {
			r.kept = append(r.kept, savedHash{
				Summary:  own,
				Index:    index,
				Term:     term,
				Features: programFeatures(h.cfg.Features),
				Agreed:   alone || len(sums) > 1,
			})
		}
	}
	var agreed, newest savedHash
	for _, x := range r.kept { // of two hashes at one index, the later is that of this program
		if x.Agreed && x.Index >= agreed.Index {
			agreed = x
		}
		if x.Index >= newest.Index {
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

// Close saves the hashes one last time. The state machine must already be closed.
//
// After ErrReplayDiffers, Close instead moves the state machine's files aside, so that the next start rebuilds the
// state from the snapshot and the log. Otherwise that start would skip the replay and silently use the diverged state.
func (h *Hashes) Close() error {
	if !h.replay.refused {
		h.saveHashes()
		return nil
	}
	dir := h.cfg.Dir
	if files, err := dir.FS().List(dir.MachinePath()); err != nil || len(files) == 0 {
		return err
	}
	return dir.SetAside(datadir.PartMachine)
}

// WhyReplayDiffers returns a diagnostic if the node is running although log replay at startup did not reproduce its
// previous state.
func (h *Hashes) WhyReplayDiffers() []event.Reason {
	if index := h.replay.differs.Load(); index != 0 {
		return []event.Reason{diagnose.About(h.cfg.Self, "", diagnose.ReplayDiffers(index))}
	}
	return nil
}
