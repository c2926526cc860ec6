package gateway

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

type callerKey struct{}

// describingServer responds with a description of the call, or fails in the way that the request's name selects.
type describingServer struct{ pb.UnimplementedAuthServer }

func (describingServer) Authenticate(ctx context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	switch r.Name {
	case "status":
		return nil, status.Error(codes.NotFound, "no such user")
	case "plain":
		return nil, errors.New("plain error")
	case "wait":
		<-ctx.Done()
		time.Sleep(time.Millisecond) // the caller's deadline passes first
		return nil, status.Error(codes.Unavailable, "timed out")
	}
	p, _ := peer.FromContext(ctx)
	deadline, _ := ctx.Deadline()
	return &pb.AuthenticateResponse{Token: fmt.Sprint(r.Name, p.Addr, p.LocalAddr, time.Until(deadline), ctx.Value(callerKey{}),
		metadata.ValueFromIncomingContext(ctx, "token"), ReceivedOrigin(ctx).Host)}, nil
}

func TestDirectCallIsLikeOneOverTheConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mark := func(name string) grpc.UnaryServerInterceptor {
			return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
				resp, err := next(ctx, req)
				if err == nil {
					resp.(*pb.AuthenticateResponse).Token += name + info.FullMethod
				}
				return resp, err
			}
		}
		interceptors := []grpc.UnaryServerInterceptor{mark("first"), mark("second")}
		in, api := NewInProcess(), grpc.NewServer(grpc.ChainUnaryInterceptor(interceptors...))
		pb.RegisterAuthServer(api, describingServer{})
		go api.Serve(in.Listener)
		defer api.Stop()
		defer in.Close()

		outcomes := func(conn grpc.ClientConnInterface) (all []string) {
			for _, name := range []string{"ann", "status", "plain", "wait"} {
				origin := &Origin{Host: "client"}
				ctx := context.WithValue(context.WithValue(t.Context(), callerKey{}, "private"), OriginKey{}, origin)
				ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(ctx, "token", "secret"), time.Second)
				resp, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: name})
				cancel()
				if origin.LastError() != err || !origin.Forwarded() {
					t.Errorf("%s: the origin has the error %v, want %v", name, origin.LastError(), err)
				}
				if name == "wait" { // gRPC has several texts for a timeout
					err = status.Error(status.Code(err), "")
				}
				all = append(all, fmt.Sprint(resp.GetToken(), err))
			}
			time.Sleep(time.Second) // the handler ends
			return all
		}
		want := outcomes(in.Conn)
		api.Stop() // so only a direct call can succeed
		got := outcomes(in.Direct(&pb.Auth_ServiceDesc, describingServer{}, interceptors))
		if !slices.Equal(got, want) {
			t.Errorf("got  %q\nwant %q", got, want)
		}
	})
}

func TestDirectCallDecodesAnEncodedResponse(t *testing.T) {
	in := NewInProcess()
	defer in.Close()
	encode := func(context.Context, any, *grpc.UnaryServerInfo, grpc.UnaryHandler) (any, error) {
		b, err := proto.Marshal(&pb.AuthenticateResponse{Token: "token"})
		return mem.BufferSlice{mem.SliceBuffer(b[:3]), mem.SliceBuffer(b[3:])}, err
	}
	conn := in.Direct(&pb.Auth_ServiceDesc, describingServer{}, []grpc.UnaryServerInterceptor{encode})
	if resp, err := pb.NewAuthClient(conn).Authenticate(t.Context(), &pb.AuthenticateRequest{}); resp.GetToken() != "token" {
		t.Errorf("got %v, %v", resp, err)
	}
}
