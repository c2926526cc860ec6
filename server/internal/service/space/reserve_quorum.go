package space

import (
	"context"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/service"
)

// These are a member's responses when another member asks whether it has free disk space ([service.RoomRequest]).
const (
	hasRoom = "room"
	isShort = "short"
)

// silentTimeouts is the number of election timeouts for which a voter that doesn't respond is still assumed to have
// free disk space. Otherwise a brief loss of a connection could raise the alarm NOSPACE.
const silentTimeouts = 3

func (r *Reserve) answer(context.Context, cluster.NodeID, []byte) ([]byte, error) {
	if r.state.Load().lacksRoom() {
		return []byte(isShort), nil
	}
	return []byte(hasRoom), nil
}

// othersHaveRoom reports whether the other members have enough disk space to commit puts without this one. If so, roomy
// is a voter with free space, or 0 if none was identified.
func (r *Reserve) othersHaveRoom(ctx context.Context) (ok bool, roomy cluster.NodeID) {
	st := r.node.Status()
	if st.Self.Role != cluster.Voter {
		return true, 0
	}
	// Don't count a lagging voter until it has caught up, however much free space it has.
	var others []cluster.NodeID
	voters, withoutData := 0, 0
	for _, m := range st.Members {
		if m.Role != cluster.Voter {
			continue
		}
		switch voters++; {
		case !m.NodeRole.StoresData() && m.Connected:
			withoutData++ // such a voter needs no room for puts
		case m.NodeRole.StoresData() && m.ID != st.Self.ID && !st.Degraded.Lacks(m.ID):
			others = append(others, m.ID)
		}
	}
	missing := max(voters/2+1-withoutData, st.Policy.MinCopies)
	if missing > len(others) {
		return false, 0
	}
	for a := range r.m.AskEach(ctx, others, service.RoomRequest) {
		switch {
		case a.Err == nil && string(a.Body) != hasRoom:
			delete(r.silent, a.From)
			continue
		case a.Err == nil:
			delete(r.silent, a.From)
			roomy = a.From
		case r.silent[a.From].IsZero():
			r.silent[a.From] = time.Now()
		case time.Since(r.silent[a.From]) > silentTimeouts*r.m.ElectionTimeout:
			continue
		}
		if missing--; missing == 0 {
			return true, roomy
		}
	}
	return false, 0
}

// stepDown transfers leadership when this member's disk is nearly full, so that writes don't stall once it fills up.
func (r *Reserve) stepDown(ctx context.Context) {
	st, g := r.state.Load(), r.m.Node.Glance()
	if !st.spared || !st.nearlyFull() || st.roomy == 0 || g.Leader != g.Self {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, r.m.RequestTimeout)
	defer cancel()
	if err := r.m.Node.Transfer(ctx, st.roomy); err != nil {
		r.m.Log.Debug("the disk is about to fill up, but leadership was not transferred", "err", err)
	}
}
