package comparison

import (
	"context"
	"errors"
	"regexp"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

// newGoClient returns etcd's Go client with its defaults and all endpoints.
func (r *trial) newGoClient(options ...grpc.DialOption) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: r.endpoints, DialOptions: options, Logger: zap.NewNop()})
	r.must(err)
	r.t.Cleanup(func() { c.Close() })
	return c
}

// countFailure counts a failed request of a client, unless err is nil.
func (r *trial) countFailure(client string, err error) {
	if err != nil {
		r.add(client+": failed requests", 1)
		r.add(client+": failed requests: "+describe(err), 1)
	}
}

var numbers = regexp.MustCompile(`[0-9][0-9.:]*`)

// describe returns the text of an error, without the addresses and numbers that differ between runs.
func describe(err error) string {
	if errors.Is(err, context.DeadlineExceeded) {
		return "context deadline exceeded"
	}
	return numbers.ReplaceAllString(status.Convert(err).Message(), "N")
}
