package main

import (
	"context"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// fastReconnect makes the client retry a closed port at once. By default it waits for a
// second, which would be added to the measured start.
var fastReconnect = backoff.Config{BaseDelay: 5 * time.Millisecond, Multiplier: 1, MaxDelay: 5 * time.Millisecond}

// serve starts the member and waits until it answers a linearizable read.
func (b *bench) serve(ctx context.Context) (string, error) {
	err := b.Start()
	if err != nil {
		return "", err
	}
	b.client, err = clientv3.New(clientv3.Config{
		Endpoints: b.cluster.Endpoints(), Logger: zap.NewNop(), BackoffWaitBetween: 10 * time.Millisecond, DialTimeout: time.Minute,
		DialOptions: []grpc.DialOption{grpc.WithConnectParams(grpc.ConnectParams{Backoff: fastReconnect, MinConnectTimeout: time.Minute})},
	})
	if err != nil {
		return "", err
	}
	var rate string
	err = testproc.Await(ctx, func() error {
		got, err := b.client.Get(ctx, key(0))
		if err == nil {
			rate = fmt.Sprintf("rev %d", got.Header.Revision)
		}
		return err
	}, &b.Process)
	return rate, err
}

func (b *bench) stop(context.Context) (string, error) {
	_ = b.client.Close()
	return "", b.Stop(b.limit)
}

// resetPeak resets the kernel's record of the process's highest memory use.
func (b *bench) resetPeak() {
	if b.Running() {
		_ = measure.ResetPeak(b.PID()) // the peak of an earlier step is then shown
	}
}

// peak returns the highest resident memory since resetPeak, in MiB.
func (b *bench) peak() string {
	if !b.Running() {
		return "-"
	}
	u, err := measure.Process(b.PID())
	if err != nil {
		return "?"
	}
	return strconv.FormatInt(u.PeakRSS>>20, 10)
}

// diskUse returns the disk space used by the files below dir, in bytes. Hard links
// count once.
func diskUse(dir string) (sum int64) {
	seen := map[uint64]bool{}
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return nil // gone meanwhile
		}
		if info, err := d.Info(); err == nil {
			if st, ok := info.Sys().(*syscall.Stat_t); ok && !seen[st.Ino] {
				seen[st.Ino] = true
				sum += st.Blocks * 512
			}
		}
		return nil
	})
	return sum
}
