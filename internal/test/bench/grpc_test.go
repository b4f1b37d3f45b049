//go:build linux

package bench

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/test/child"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// grpcService has a unary method that echoes bytes, and a stream that receives them.
func grpcService(config serverConfig) *grpc.ServiceDesc {
	var count counter

	request := func(_ any, _ context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		var msg wrapperspb.BytesValue
		if err := decode(&msg); err != nil {
			return nil, err
		}

		count.handle(msg.GetValue())
		if len(msg.GetValue()) > 0 {
			time.Sleep(config.Work)
		}
		return &msg, nil
	}

	send := func(_ any, stream grpc.ServerStream) error {
		var msg wrapperspb.BytesValue
		for {
			if err := stream.RecvMsg(&msg); err != nil {
				return err
			}
			count.handle(msg.GetValue())
		}
	}

	return &grpc.ServiceDesc{
		ServiceName: "bench",
		Methods:     []grpc.MethodDesc{{MethodName: "Request", Handler: request}},
		Streams:     []grpc.StreamDesc{{StreamName: "Send", Handler: send, ClientStreams: true}},
	}
}

func serveGRPC(ctx context.Context, config serverConfig) error {
	tlsConfig, err := serverTLS()
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", loopback)
	if err != nil {
		return err
	}

	server := grpc.NewServer(grpc.Creds(credentials.NewTLS(tlsConfig)))
	server.RegisterService(grpcService(config), nil)
	context.AfterFunc(ctx, server.Stop)

	child.Report(listener.Addr().String())
	return server.Serve(listener)
}

func dialGRPC(tb testing.TB, addr string) client {
	tb.Helper()
	ctx := tb.Context()

	conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(credentials.NewTLS(clientTLS())))
	must(tb, err)
	tb.Cleanup(func() { conn.Close() })

	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true}, "/bench/Send")
	must(tb, err)

	return client{
		send: func(data []byte) error { return stream.SendMsg(wrapperspb.Bytes(data)) },
		request: func(data []byte) error {
			return conn.Invoke(ctx, "/bench/Request", wrapperspb.Bytes(data), new(wrapperspb.BytesValue))
		},
	}
}
