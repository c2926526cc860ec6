package etcdflags

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/internal/wait"
)

// This file implements etcd's v3 discovery. The operator stores the cluster size N under a token in a discovery
// service. The first N nodes to register under that token become the founders.

const (
	registryPrefix  = "/_etcd/registry"
	registryTimeout = 5 * time.Second // of one attempt
	registryPause   = time.Second     // between two attempts
)

// findInService returns the value of --initial-cluster from the service at --discovery-endpoints. It
// waits until the service responds, and until all founders have registered.
func (t *translator) findInService(ctx context.Context, own *url.URL, report func(string)) (string, error) {
	endpoints := split(t.given["discovery-endpoints"])
	if len(endpoints) == 0 {
		return "", errors.New("--discovery-endpoints lists no address")
	}
	self := t.valueOr("name", "default") + "=" + own.String()
	for i, reported := 0, ""; ; {
		members, size, err := t.askService(ctx, endpoints[i%len(endpoints)], self)
		waitsFor := fmt.Sprintf("discovery: %d of %d founders have registered", len(members), size)
		switch _, isGRPC := status.FromError(err); {
		case !isGRPC:
			return "", err
		case err != nil:
			waitsFor = fmt.Sprintf("discovery: can't use %s: %s", endpoints[i%len(endpoints)], status.Convert(err).Message())
			i++
		case len(members) >= size && !slices.Contains(members[:size], self):
			return "", fmt.Errorf("--discovery-token: %d other nodes have used this discovery token: add this node with `etcdctl member add`, "+
				"and start it with the flags that the command prints", size)
		case len(members) >= size:
			return strings.Join(members[:size], ","), nil
		}
		if waitsFor != reported {
			reported = waitsFor
			report(waitsFor)
		}
		if wait.Sleep(ctx, registryPause) != nil {
			return "", errors.New(waitsFor)
		}
	}
}

// askService registers this member with etcd's discovery service, unless the cluster is full. It returns the members in
// registration order, and the cluster size. An error with a gRPC status may be temporary.
func (t *translator) askService(ctx context.Context, endpoint, self string) (members []string, size int, err error) {
	ctx, cancel := context.WithTimeout(ctx, registryTimeout)
	defer cancel()
	conn, err := t.dialService(endpoint)
	if err != nil {
		return nil, 0, fmt.Errorf("--discovery-endpoints %s: %w", endpoint, err)
	}
	defer conn.Close()
	if user := t.given["discovery-user"]; user != "" {
		login, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: user, Password: t.given["discovery-password"]})
		if err == nil {
			ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, login.Token)
		} else if !errors.Is(err, rpctypes.ErrGRPCAuthNotEnabled) {
			return nil, 0, err
		}
	}
	kv, prefix := pb.NewKVClient(conn), path.Join(registryPrefix, t.given["discovery-token"])
	stored, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte(prefix + "/_config/size")})
	if err != nil {
		return nil, 0, err
	}
	if len(stored.Kvs) > 0 {
		size, _ = strconv.Atoi(string(stored.Kvs[0].Value))
	}
	if size < 1 {
		return nil, 0, fmt.Errorf("--discovery-token: the key %s/_config/size at %s must hold the number of founders", prefix, endpoint)
	}
	members, err = registered(ctx, kv, prefix)
	if err != nil || len(members) >= size || slices.Contains(members, self) {
		return members, size, err
	}
	// As in etcd, the key depends on the peer URL, so a node that starts again doesn't register twice.
	_, ownURL, _ := strings.Cut(self, "=")
	id := sha256.Sum256([]byte(ownURL))
	if _, err := kv.Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "%s/members/%x", prefix, id[:8]), Value: []byte(self)}); err != nil {
		return nil, 0, err
	}
	members, err = registered(ctx, kv, prefix)
	return members, size, err
}

// registered returns the members under a prefix, in the order of their registration.
func registered(ctx context.Context, kv pb.KVClient, prefix string) (members []string, err error) {
	resp, err := kv.Range(ctx, &pb.RangeRequest{
		Key: []byte(prefix + "/members/"), RangeEnd: []byte(prefix + "/members0"),
		SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_ASCEND,
	})
	for _, m := range resp.GetKvs() {
		members = append(members, strings.TrimSpace(string(m.Value)))
	}
	return members, err
}

// dialService returns a connection to an endpoint of the discovery service.
func (t *translator) dialService(endpoint string) (_ *grpc.ClientConn, err error) {
	scheme, addr, ok := strings.Cut(strings.TrimSuffix(endpoint, "/"), "://")
	if !ok {
		scheme, addr = "", endpoint
	}
	ca, cert := t.given["discovery-cacert"], t.given["discovery-cert"]
	config := &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: t.isTrue("discovery-insecure-skip-tls-verify")}
	if ca != "" {
		if config.RootCAs, err = certs.ReadPool(ca); err != nil {
			return nil, err
		}
	}
	if cert != "" {
		pair, err := certs.ReadKeyPair(cert, t.given["discovery-key"])
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{pair}
	}
	creds := insecure.NewCredentials()
	asksForTLS := ca != "" || cert != "" || config.InsecureSkipVerify || isFalse(t.given["discovery-insecure-transport"])
	if scheme == "https" || scheme == "" && asksForTLS {
		creds = credentials.NewTLS(config)
	}
	return grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(creds))
}
