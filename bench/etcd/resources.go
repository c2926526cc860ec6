package main

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/musterhq/muster/bench/internal/measure"
)

// record calls f, and stores its measurements in sample, with the resources that the members used during the call. It
// profiles the members if -profile is set. f must not restart a member.
func (r *rig) record(ctx context.Context, srv *servers, sample *measure.Sample, f func() (measure.Window, error)) error {
	return withProfile(ctx, srv, r.profileFile(srv, r.load, sample.Round), func() (err error) {
		srv.actualDelays() // discards those of the preparation
		meanRSS := measure.SampleRSS(srv.usage)
		sample.Window, err = srv.withResources(f)
		mean, rssErr := meanRSS()
		sample.RSS, sample.Anonymous, sample.Note = mean.RSS, mean.Anonymous, srv.actualDelays()
		return cmp.Or(err, rssErr)
	})
}

// recordUntilIdle is like record, but also counts the background work that the members do after f has returned.
func (r *rig) recordUntilIdle(ctx context.Context, srv *servers, sample *measure.Sample, f func() (measure.Window, error)) error {
	return r.record(ctx, srv, sample, func() (measure.Window, error) {
		w, err := f()
		if err != nil {
			return w, err
		}
		return w, measure.WaitIdle(ctx, quietAfterBulk, srv.usage)
	})
}

// counters holds the resources that one process has used since it started.
type counters struct {
	measure.Usage
	dirtied int64
}

// counters returns the total resource usage of each running member, by process ID, and resets its peak memory.
func (s *servers) counters() (map[int]counters, error) {
	all := map[int]counters{}
	for _, m := range s.Members {
		if !m.Running() {
			continue
		}
		usage, usageErr := measure.Process(m.PID())
		dirtied, err := measure.DirtiedBytes(m.PID())
		if err := errors.Join(usageErr, err, measure.ResetPeak(m.PID())); err != nil {
			return nil, err
		}
		all[m.PID()] = counters{usage, dirtied}
	}
	return all, nil
}

// withResources calls f, and returns its measurements together with the resources that the members used meanwhile.
// If f restarts a member, only the new process is counted.
func (s *servers) withResources(f func() (measure.Window, error)) (w measure.Window, err error) {
	deviceBefore, deviceErr := measure.DeviceBytes(s.dir)
	ownBefore, ownErr := measure.Self()
	before, err := s.counters()
	if err := errors.Join(deviceErr, ownErr, err); err != nil {
		return w, err
	}
	if w, err = f(); err != nil {
		return w, err
	}
	after, err := s.counters()
	own, ownErr := measure.Self()
	device, deviceErr := measure.DeviceBytes(s.dir)
	err = errors.Join(deviceErr, ownErr, err)

	var cpu time.Duration
	for pid, c := range after {
		cpu += c.CPU - before[pid].CPU
		w.WriteBytes += c.dirtied - before[pid].dirtied
		w.RSS += c.RSS
		w.Anonymous += c.Anonymous
		w.MemberPeak = max(w.MemberPeak, c.PeakRSS)
	}
	for _, m := range s.Members {
		disk, diskErr := measure.DiskBytes(m.Dir)
		w.MemberDisk, err = max(w.MemberDisk, disk), errors.Join(err, diskErr, m.Alive())
	}
	w.CPUSeconds, w.DeviceBytes = cpu.Seconds(), device-deviceBefore
	if w.Ops > 0 {
		w.CPUPerOp = float64(cpu.Microseconds()) / float64(w.Ops)
		w.OwnCPU = float64((own.CPU - ownBefore.CPU).Microseconds()) / float64(w.Ops)
	}
	return w, err
}
