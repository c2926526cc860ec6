package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/internal/wait"
)

// pollInterval is the pause between two checks whether a long step has ended.
const pollInterval = 250 * time.Millisecond

func (l *largeStore) steady(ctx context.Context, sample *measure.Sample) error {
	return l.step(ctx, sample, func() error { return wait.Sleep(ctx, l.duration) })
}

// restart kills the member directly after some updates, and measures the time from its start to the first linearizable
// read. It checks that those updates have survived.
func (l *largeStore) restart(ctx context.Context, sample *measure.Sample) error {
	u, err := l.prepare(ctx, l.objects)
	if err != nil {
		return err
	}
	if _, err := u.run(ctx, largeRate, l.warmUp); err != nil {
		return err
	}
	l.first.Kill()
	if err := measure.EmptyPageCache(l.first.Dir); err != nil {
		return err
	}
	err = l.observe(ctx, sample, "", func() (measure.Window, error) {
		begin := time.Now()
		err := l.srv.startAndRead(ctx, l.first, l.objects.key(0), 10*time.Millisecond)
		return measure.Latencies(nil, time.Since(begin)), err
	})
	if err != nil {
		return err
	}
	l.conns[0].ActiveConnection().ResetConnectBackoff()
	u.mu.Lock()
	defer u.mu.Unlock()
	for key, want := range u.previous {
		resp, err := l.conns[0].Get(ctx, key)
		if err := expect(err, 1, resp); err != nil {
			return err
		}
		if checksum(resp.Kvs[0].Key, resp.Kvs[0].Value) != want {
			return fmt.Errorf("%s has lost its last update", key)
		}
	}
	return nil
}

// listAll reads all objects in pages, at one revision.
func (l *largeStore) listAll(ctx context.Context, sample *measure.Sample) error {
	o := l.objects
	return l.step(ctx, sample, func() error {
		var rev int64
		for from, start := 0, o.prefix; from < o.keys; from += pageKeys {
			resp, err := l.conns[0].Get(ctx, start, clientv3.WithRange(o.end(0)), clientv3.WithLimit(pageKeys), clientv3.WithRev(rev))
			if err != nil {
				return err
			}
			keys := min(pageKeys, o.keys-from)
			if err := expectRange(resp, o.keys-from, keys, o.key(from), o.key(from+keys-1)); err != nil {
				return err
			}
			for n, kv := range resp.Kvs {
				// Generating every value again would take CPU time from the member.
				if err := l.checkValue(from+n, kv, n%50 == 0); err != nil {
					return err
				}
			}
			if rev == 0 {
				rev = resp.Header.Revision
			}
			start = o.key(from+keys-1) + "\x00"
		}
		return nil
	})
}

// checkValue checks the size of a value of key number i. If content is true and the fill wrote the value, it also
// compares the bytes.
func (l *largeStore) checkValue(i int, kv *mvccpb.KeyValue, content bool) error {
	content = content && kv.ModRevision <= l.filled
	if len(kv.Value) != l.objects.size(i) || content && !slices.Equal(kv.Value, l.objects.rawValue(i, int(kv.Version)-1)) {
		return fmt.Errorf("version %d of %s has a wrong value", kv.Version, kv.Key)
	}
	return nil
}

// checkSample checks the number of objects, and the values of 100 of them at the end of the fill. Unless the store is
// compacted, it also checks their first versions.
func (l *largeStore) checkSample(ctx context.Context, c *clientv3.Client) error {
	o := l.objects
	for i := 0; i < o.keys; i += max(o.keys/100, 1) {
		rev := l.filled
		for version := int64(2); version == 2 || version == 1 && !l.compacted; version-- {
			resp, err := c.Get(ctx, o.key(i), clientv3.WithRev(rev))
			if err := expect(err, 1, resp); err != nil {
				return err
			}
			kv := resp.Kvs[0]
			if kv.Version != version {
				return fmt.Errorf("%s has version %d at revision %d, want %d", kv.Key, kv.Version, rev, version)
			}
			if err := l.checkValue(i, kv, true); err != nil {
				return err
			}
			rev = kv.CreateRevision
		}
	}
	return o.read(ctx, c, 0, 0, 0, clientv3.WithCountOnly())
}

// hashKV hashes all keys and their history. The step join compares the result with another member's.
func (l *largeStore) hashKV(ctx context.Context, sample *measure.Sample) error {
	return l.step(ctx, sample, func() error {
		resp, err := l.conns[0].HashKV(ctx, l.first.Client, 0)
		if err != nil {
			return err
		}
		if resp.HashRevision < l.filled || resp.CompactRevision > 0 {
			return fmt.Errorf("the hash covers the revisions %d to %d, want all up to %d",
				resp.CompactRevision, resp.HashRevision, l.filled)
		}
		l.hash, l.hashRevision = resp.Hash, resp.HashRevision
		return nil
	})
}

// diskUsage runs `muster du`.
func (l *largeStore) diskUsage(ctx context.Context, sample *measure.Sample) error {
	var keys, bytes int64
	for i := range l.objects.keys {
		keys, bytes = keys+1, bytes+int64(len(l.objects.key(0))+l.objects.size(i))
	}
	return l.step(ctx, sample, func() error {
		out, _, err := command(ctx, l.first, "du", l.objects.prefix, "--output=json", "--timeout="+l.largeFlags.stepLimit.String())
		if err != nil {
			return err
		}
		var usage struct {
			Total struct {
				Keys    int64 `json:"keys"`
				Bytes   int64 `json:"bytes"`
				History int64 `json:"history_bytes"`
			} `json:"total"`
		}
		if err := json.Unmarshal(out, &usage); err != nil {
			return err
		}
		if t := usage.Total; t.Keys != keys || t.Bytes != bytes || t.History < bytes {
			return fmt.Errorf("got %+v, want %d keys, %d bytes and at least as much history", t, keys, bytes)
		}
		return nil
	})
}

// backup switches backups to a directory on, and waits until the member has written the first full backup and read it
// back. The backup is encrypted, because the member would otherwise also restore it, into a third copy of the store.
func (l *largeStore) backup(ctx context.Context, sample *measure.Sample) (err error) {
	target := filepath.Join(l.srv.dir, "backups")
	if err := os.Mkdir(target, 0o700); err != nil {
		return err
	}
	publicKey, _, err := command(ctx, l.first, "backup", "keygen", filepath.Join(l.srv.dir, "backup.key"))
	if err != nil {
		return err
	}
	defer func() {
		_, _, offErr := command(context.WithoutCancel(ctx), l.first, "backup", "off", "--timeout=1m")
		err = errors.Join(err, offErr, os.RemoveAll(target))
	}()
	return l.step(ctx, sample, func() error {
		recipient := "--encrypt-to=" + strings.TrimSpace(string(publicKey))
		if _, _, err := command(ctx, l.first, "backup", "set", "--to="+target, recipient, "--timeout=1m"); err != nil {
			return err
		}
		// `muster backup now` would take a second backup, because the updates have changed the store.
		return testproc.AwaitEvery(ctx, time.Second, func() error {
			out, _, err := command(ctx, l.first, "backup", "status", "--output=json") // fails until there is a backup
			var status struct {
				LastFull struct {
					Revision int64  `json:"revision"`
					Bytes    int64  `json:"bytes"`
					Checked  string `json:"checked"`
				} `json:"last_full"`
			}
			if json.Unmarshal(out, &status) != nil || status.LastFull.Revision < l.filled {
				return errors.Join(fmt.Errorf("there is no full backup: %s", out), err)
			}
			sample.Note = fmt.Sprintf("the backup has %d MB; %s", status.LastFull.Bytes/megabyte, status.LastFull.Checked)
			return nil
		}, &l.first.Process)
	})
}

// streamSnapshot receives what `etcdctl snapshot save` does. It checks the size and the checksum, and discards the data.
func (l *largeStore) streamSnapshot(ctx context.Context, sample *measure.Sample) error {
	return l.step(ctx, sample, func() error {
		resp, err := l.conns[0].SnapshotWithVersion(ctx)
		if err != nil {
			return err
		}
		defer resp.Snapshot.Close()
		// The stream consists of whole pages, followed by their checksum.
		sum, page := sha256.New(), make([]byte, 4096)
		for size := int64(0); ; size += int64(len(page)) {
			switch n, err := io.ReadFull(resp.Snapshot, page); {
			case err == nil:
				sum.Write(page)
			case !errors.Is(err, io.ErrUnexpectedEOF):
				return fmt.Errorf("read the snapshot: %w", err)
			case size < l.liveBytes || !slices.Equal(page[:n], sum.Sum(nil)):
				return fmt.Errorf("the snapshot of %d bytes is too small, or has a wrong checksum", size)
			default:
				return nil
			}
		}
	})
}

// join starts a second member, and measures the time until it serves a linearizable read. It then checks that member's
// data, and removes it.
func (l *largeStore) join(ctx context.Context, sample *measure.Sample) (err error) {
	addrs, err := l.srv.Ports.ReserveAny(2)
	if err != nil {
		return err
	}
	m := testproc.MemberAt(l.srv.dir, "n2", addrs[0], addrs[1], l.first.Config)
	m.Env, m.Flags, m.Founders = l.first.Env, append(m.Flags, l.srv.system.joinFlag), []*testproc.Member{l.first}
	var (
		first, joiner measure.Usage
		etcdID        uint64
	)
	defer func() { err = errors.Join(err, l.remove(context.WithoutCancel(ctx), m, etcdID)) }()
	err = l.step(ctx, sample, func() (err error) {
		l.srv.Members = append(l.srv.Members, m)
		if m.Kind == testproc.KindEtcd {
			etcdID, err = l.joinEtcd(ctx, m)
		} else {
			err = m.Start()
		}
		if err == nil {
			err = l.srv.awaitRead(ctx, m, l.objects.key(0), pollInterval)
		}
		if err != nil {
			return err
		}
		if first, err = measure.Process(l.first.PID()); err == nil {
			joiner, err = measure.Process(m.PID())
		}
		return err
	})
	sample.FirstPeak, sample.JoinerPeak, sample.JoinerCPUSeconds = first.PeakRSS, joiner.PeakRSS, joiner.CPU.Seconds()
	if err != nil {
		return err
	}
	conns, err := dial([]*testproc.Member{m})
	defer closeAll(conns)
	if err != nil {
		return err
	}
	if l.hashRevision != 0 && l.megabytes <= l.largeFlags.etcdSize { // a second hash of a larger store takes too long
		resp, err := conns[0].HashKV(ctx, m.Client, l.hashRevision)
		if err != nil {
			return err
		}
		if resp.Hash != l.hash {
			return fmt.Errorf("the members have the hashes %d and %d", l.hash, resp.Hash)
		}
	}
	return l.checkSample(ctx, conns[0])
}

// joinEtcd adds and starts a learner, so that the updates don't wait for it. It promotes the learner as soon as etcd
// permits, because etcd's learners serve no linearizable reads. It returns the member's ID, or 0 if it was not added.
func (l *largeStore) joinEtcd(ctx context.Context, m *testproc.Member) (id uint64, err error) {
	resp, err := l.conns[0].MemberAddAsLearner(ctx, []string{m.PeerURL()})
	if err != nil {
		return 0, err
	}
	id, m.Founders = resp.Member.ID, l.srv.Members
	if err := m.Start(); err != nil {
		return id, err
	}
	return id, testproc.AwaitEvery(ctx, pollInterval, func() error {
		_, err := l.conns[0].MemberPromote(ctx, id)
		return err
	}, &m.Process)
}

// remove removes the second member from the cluster, and deletes its data. Only etcd needs the ID.
func (l *largeStore) remove(ctx context.Context, m *testproc.Member, id uint64) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	// etcd refuses the change until the members have been connected for five seconds.
	err := testproc.AwaitEvery(ctx, pollInterval, func() (err error) {
		if m.Kind == testproc.KindEtcd {
			_, err = l.conns[0].MemberRemove(ctx, id)
		} else {
			_, _, err = command(ctx, l.first, "remove", m.Name, "--below-floor")
		}
		return err
	})
	m.Kill()
	l.srv.Members = l.srv.Members[:1]
	return errors.Join(err, m.Wipe())
}
