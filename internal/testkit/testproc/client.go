package testproc

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

// Patience is how long [Member.WaitReady] waits. It is generous because the machine may be busy.
const Patience = time.Minute

// Dial returns a gRPC connection to this member only.
func (m *Member) Dial() (*grpc.ClientConn, error) {
	creds, err := m.ClientTLS.credentials()
	if err != nil {
		return nil, err
	}
	return grpc.NewClient("passthrough:///"+m.Client, grpc.WithTransportCredentials(creds),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)))
}

// WaitReady waits until the member responds to a linearizable read. An error for missing
// authentication or for corrupt data also counts as a response. WaitReady fails at once if the process ends.
func (m *Member) WaitReady() error {
	conn, err := m.Dial()
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	return Await(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("ready")}, grpc.WaitForReady(true))
		switch status.Code(err) {
		case codes.OK, codes.InvalidArgument, codes.DataLoss:
			return nil
		}
		return err
	}, &m.Process)
}

// credentials returns the credentials of a client that uses the server's own certificate. f may be nil.
func (f *TLSFiles) credentials() (credentials.TransportCredentials, error) {
	if f == nil {
		return insecure.NewCredentials(), nil
	}
	pair, err := tls.LoadX509KeyPair(f.Cert, f.Key)
	if err != nil {
		return nil, err
	}
	text, err := os.ReadFile(f.CA)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("%s holds no certificate", f.CA)
	}
	return credentials.NewTLS(&tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: roots}), nil
}
