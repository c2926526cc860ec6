package main

import (
	"bytes"
	"context"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/typed"
)

// plainCommand is a command with the default encoding of package typed.
type plainCommand struct{ Data []byte }

// binaryCommand is a command that encodes itself.
type binaryCommand struct{ Data []byte }

// MarshalBinary implements encoding.BinaryMarshaler.
func (c *binaryCommand) MarshalBinary() ([]byte, error) { return c.Data, nil }

// UnmarshalBinary implements encoding.BinaryUnmarshaler.
func (c *binaryCommand) UnmarshalBinary(data []byte) error {
	c.Data = bytes.Clone(data)
	return nil
}

// typedCommand matches the benchmark's two command types, with and without binary marshaling methods.
type typedCommand interface{ ~struct{ Data []byte } }

func startTypedDefault(ctx context.Context, opt options) (cluster, error) {
	opt.CommandBytes += 10 // the name of the field, tags and lengths
	return startTyped[plainCommand](ctx, opt)
}

func startTypedBinary(ctx context.Context, opt options) (cluster, error) {
	return startTyped[binaryCommand](ctx, opt)
}

// typedHeaderBytes is about how much package typed adds to each command in the log.
const typedHeaderBytes = 30

// typedCluster is a musterCluster whose commands go through package typed.
type typedCluster[C typedCommand] struct {
	*musterCluster
	replicas [members]*typed.Replica[typedState, C, uint64]
}

// startTyped starts a cluster. opt.CommandBytes is the size of an encoded command.
func startTyped[C typedCommand](ctx context.Context, opt options) (_ cluster, err error) {
	c := &typedCluster[C]{}
	opt.CommandBytes += typedHeaderBytes // for the same number of commands between snapshots
	c.musterCluster, err = startMuster(ctx, opt, func(cfg muster.Config, i int, own *state) (*muster.Node, error) {
		r, err := typed.Start(ctx, cfg, func(s *typedState, command C, _ typed.Info) (uint64, error) {
			s.use(own)
			return own.apply(plainCommand(command).Data), nil
		}, nil)
		if err != nil {
			return nil, err
		}
		c.replicas[i] = r
		return r.Node(), nil
	})
	return c, err
}

// Propose implements cluster.
func (c *typedCluster[C]) Propose(ctx context.Context, command []byte) error {
	_, err := c.replicas[c.leader].Submit(ctx, C{Data: command})
	return err
}

// ProposeAll implements cluster.
func (c *typedCluster[C]) ProposeAll(ctx context.Context, commands [][]byte) error {
	values := make([]C, len(commands))
	for i, command := range commands {
		values[i] = C{Data: command}
	}
	_, err := c.replicas[c.leader].SubmitAll(ctx, values)
	return err
}

// typedState adapts the benchmark's state machine to package typed. That package starts from the zero value, so the
// field state is nil until the first command.
type typedState struct{ state *state }

// use points s at the given state, whose counters the benchmark reads. If s has already loaded a snapshot, its contents
// are carried over.
func (s *typedState) use(own *state) {
	if s.state != nil && s.state != own {
		own.pages, own.shared = s.state.pages, s.state.shared
		own.applied.Store(s.state.applied.Load())
	}
	s.state = own
}

// Clone lets package typed write snapshots while it applies commands.
func (s *typedState) Clone() *typedState {
	if s.state == nil {
		return &typedState{}
	}
	return &typedState{s.state.capture()}
}

// Hash overrides the default hash, which encodes the state. The benchmark would count that as a snapshot.
func (s *typedState) Hash() (uint64, error) {
	if s.state == nil {
		return 0, nil
	}
	return s.state.applied.Load(), nil
}

// MarshalBinary implements encoding.BinaryMarshaler.
func (s *typedState) MarshalBinary() ([]byte, error) {
	if s.state == nil {
		return nil, nil
	}
	b := bytes.NewBuffer(make([]byte, 0, stateHeaderBytes+len(s.state.pages)*len(page{})))
	err := s.state.Save(b)
	return b.Bytes(), err
}

// UnmarshalBinary implements encoding.BinaryUnmarshaler.
func (s *typedState) UnmarshalBinary(data []byte) error {
	if len(data) == 0 {
		return nil
	}
	s.state = newState(int64(len(data) - stateHeaderBytes))
	return s.state.load(bytes.NewReader(data))
}
