package muster

import (
	"context"
	"time"
)

// CommandTime returns the time for a command of a [statemachine.Timekeeper].
func (n *Node) CommandTime(ctx context.Context) time.Time { return time.Now() }
