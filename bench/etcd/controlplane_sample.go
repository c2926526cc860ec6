package main

import (
	"bytes"
	"context"
	"os"
	"regexp"
	"strings"

	"github.com/klauspost/compress/zstd"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/kubeload"
)

// sampledKeys matches the keys of objects created by the workload. It excludes the control plane's own objects, which
// contain certificates and the host name.
var sampledKeys = regexp.MustCompile(
	`^/registry/(configmaps|deployments|endpointslices|events|leases/[^/]+|minions|pods|replicasets|services/[^/]+)/` +
		`(` + kubeload.NamespacePrefix + `|` + kubeload.NodePrefix + `)`)

// recordObjects writes Kubernetes objects from the store to a file, as sample data for package kubeobjects.
func recordObjects(ctx context.Context, store *clientv3.Client, file string) error {
	resp, err := store.Get(ctx, "/registry/", clientv3.WithPrefix())
	if err != nil {
		return err
	}
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedBestCompression))
	if err != nil {
		return err
	}
	return os.WriteFile(file, encoder.EncodeAll(sampleOf(resp.Kvs, host), nil), 0o644)
}

// sampleOf builds a data sample by concatenating the values in kvs that are safe to publish. It masks the host name in
// Kubernetes scheduler events.
func sampleOf(kvs []*mvccpb.KeyValue, host string) (sample []byte) {
	for _, kv := range kvs {
		if sampledKeys.Match(kv.Key) && !bytes.HasSuffix(kv.Key, []byte("/kube-root-ca.crt")) {
			sample = append(sample, kv.Value...)
		}
	}
	const scheduler = "default-scheduler-"
	return bytes.ReplaceAll(sample, []byte(scheduler+host), []byte(scheduler+strings.Repeat("a", len(host))))
}
