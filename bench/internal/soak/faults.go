package soak

import (
	"math/rand/v2"
	"time"
)

// Action is what a fault does to a member.
type Action string

// The actions. After each of them, the member stays down for a while and then returns.
const (
	Kill    Action = "kill"    // SIGKILL
	Pause   Action = "pause"   // SIGSTOP
	Restart Action = "restart" // SIGTERM
	Wipe    Action = "wipe"    // SIGKILL, and the loss of the data directory
)

// Role is the role that a member has when a fault hits it.
type Role string

// The roles.
const (
	Leader   Role = "leader"
	Follower Role = "follower"
)

// Fault is a failure of one member.
type Fault struct {
	At     time.Duration `json:"at_ns"` // since the start of the load
	Action Action        `json:"action"`
	Role   Role          `json:"role"`
}

// Schedule returns one fault for each interval of a run, at a random time in the interval's second quarter. Every kind
// of fault occurs once before any is repeated.
func Schedule(seed uint64, duration, interval time.Duration) []Fault {
	kinds := []Fault{
		{Action: Kill, Role: Leader}, {Action: Kill, Role: Follower},
		{Action: Pause, Role: Leader}, {Action: Pause, Role: Follower},
		{Action: Restart, Role: Leader}, {Action: Wipe, Role: Follower},
	}
	random := rand.New(rand.NewPCG(seed, 0))
	faults := make([]Fault, duration/interval)
	for n := range faults {
		if n%len(kinds) == 0 {
			random.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
		}
		faults[n] = kinds[n%len(kinds)]
		faults[n].At = time.Duration((float64(n) + (1+random.Float64())/4) * float64(interval))
	}
	return faults
}
