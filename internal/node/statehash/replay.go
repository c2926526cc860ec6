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

// mustReproduce reports whether the running process p has to stop if replaying the log doesn't yield the state hash h,
// which the process writer has saved.
//
// A stop helps only if the program has changed, so that the operator can go back to the previous one. If an unchanged
// program stopped because it is not deterministic, no member would start after a power failure.
func (p process) mustReproduce(h savedHash, writer process) bool {
	if p.ID == writer.ID || p.Program == 0 || writer.Program == 0 {
		return h.Agreed // it is unknown whether Apply has changed: one process can start different state machines
	}
	return p.Program != writer.Program
}

// replay tracks the check, after a restart, that replaying the log yields the state hashes that were saved earlier.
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

// newHashFile returns the file that this node would write, without hashes.
func (h *Hashes) newHashFile() hashFile {
	// Saved hashes are ignored if the list of features differs. These features are new since 0.4.0 and change no
	// result, so they are left out. Otherwise the replay would not be checked after that upgrade.
	features := h.cfg.Features.Without(cluster.Features{
		wire.FeatureRecoveryCommand, wire.FeatureWitnessToken, wire.FeatureCertificateLimits,
	})
	return hashFile{
		Self:       h.cfg.Self,
		Generation: h.cfg.Node.Status().Generation,
		Features:   slices.Compact(slices.Sorted(slices.Values(features))),
		Writer:     thisProcess(),
	}
}

// loadHashes finds the saved hashes that a replay from start will reach.
func (h *Hashes) loadHashes(start *member.Start) {
	r, own := &h.replay, h.newHashFile()
	if _, err := h.cfg.Dir.LoadHashes(&r.file); err != nil {
		h.cfg.Log.Warn("the saved hashes can't be read, so the replay of the log is not checked", "err", err)
		r.file = hashFile{}
	}
	if r.file.Self == own.Self && r.file.Generation == own.Generation && slices.Equal(r.file.Features, own.Features) {
		r.pending = slices.DeleteFunc(slices.Clone(r.file.Hashes), func(saved savedHash) bool {
			term, err := h.cfg.Node.Term(saved.Index) // the end of the log may have been dropped, and written again
			return saved.Index <= max(start.Opened, start.Through) || err != nil || term != saved.Term
		})
	}
	r.kept = slices.Clone(r.pending)
}

// CheckReplay compares the state with a saved hash, if there is one for its index. The applier calls it after each
// batch, which began with job. It must come before the batch is reported as applied, because that releases reads.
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

// compareSaved compares the state with the first pending hash, and removes that hash.
func (h *Hashes) compareSaved() error {
	r := &h.replay
	saved := r.pending[0]
	r.pending = r.pending[1:]
	switch sum, err := h.hashNow(); {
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
			"To accept the changed state instead, delete %s", ErrReplayDiffers, saved.Index, h.cfg.Dir.HashesPath())
	default:
		r.pending, r.kept = nil, nil
		r.differs.Store(saved.Index)
		why := diagnose.ReplayDiffers(saved.Index)
		h.cfg.Log.Error(why.Text, "reason", why.Code, "way_out", why.WayOut)
	}
	return nil
}

// hashNow hashes the state machine in the same way as for the periodic comparison between members. It is called by the
// applier, which waits for the result.
func (h *Hashes) hashNow() (sum uint64, err error) {
	h.cfg.Captures.Wait()
	defer func(began time.Time) { h.took.Store(int64(time.Since(began))) }(time.Now())
	if capturer, ok := h.cfg.Machine.(statemachine.Capturer); ok && !h.inline {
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
	return h.cfg.Machine.(statemachine.Hasher).Hash()
}

// AtStop hashes the state at index when the node is closed, so that the next start can also verify the commands applied
// since the last periodic hash. It is the last step of an applier that has not failed.
func (h *Hashes) AtStop(index uint64) {
	if !h.replay.finished.Load() || !h.replay.unhashed || h.replay.closedByMachine ||
		time.Duration(h.took.Load()) > maxStopHash {
		return
	}
	if sum, err := h.hashNow(); err == nil {
		h.rounds.add(h.cfg.Self, wire.StateHash{Index: index, Sum: sum})
	}
}

// KeepSaved writes the state hashes to disk after each periodic comparison between members, with the given delay, until
// ctx ends.
func (h *Hashes) KeepSaved(ctx context.Context, delay time.Duration) {
	for {
		select {
		case <-h.replay.changed:
		case <-ctx.Done():
			return
		}
		// The other members' hashes usually arrive during the delay, so that one write is enough.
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

// hashesToSave returns the newest agreed hash, and a newer hash if there is one. It returns none if the members
// have differed lately: no replay would reproduce the hashes of a program that is not deterministic.
func (h *Hashes) hashesToSave() []savedHash {
	r, alone := &h.replay, len(h.cfg.Node.Status().Members) == 1
	h.rounds.mu.Lock()
	defer h.rounds.mu.Unlock()
	for _, index := range slices.Sorted(maps.Keys(h.rounds.byIndex)) {
		sums := h.rounds.byIndex[index].sums
		if len(slices.Compact(slices.Collect(maps.Values(sums)))) > 1 {
			r.kept = nil
			break
		}
		sum, ok := sums[h.cfg.Self]
		term, err := h.cfg.Node.Term(index)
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

// Close saves the hashes for the last time. The state machine must be closed.
//
// After ErrReplayDiffers, Close moves the machine's files aside instead. They hold the changed state, with which the
// next start would replay nothing and notice nothing. Without the files, that start rebuilds the state from the
// snapshot and the log.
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

// WhyReplayDiffers returns a reason if replaying the log at the start has produced another state than the node had
// before, and the node runs anyway.
func (h *Hashes) WhyReplayDiffers() []event.Reason {
	if index := h.replay.differs.Load(); index != 0 {
		return []event.Reason{diagnose.About(h.cfg.Self, "", diagnose.ReplayDiffers(index))}
	}
	return nil
}
