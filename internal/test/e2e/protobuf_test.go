//go:build linux

package e2e_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/rpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// Generated messages have unexported fields, which hold no data. This test is here because the library's module doesn't
// depend on protobuf.
func TestProtocolBuffersNeedNoCodec(t *testing.T) {
	type message = *descriptorpb.FileDescriptorProto
	synctest.Test(t, func(t *testing.T) {
		c, echo := clustertest.Start(t, 2, clustertest.Options{}), rpc.Method[message, message]{Name: "echo"}
		testutil.Must(t, echo.Serve(c.Node(1).Supervisor, func(_ context.Context, m message) (message, error) { return m, nil }))

		sent := protodesc.ToFileDescriptorProto(wrapperspb.File_google_protobuf_wrappers_proto)
		if got, err := echo.Call(t.Context(), c.Node(0).Supervisor, c.Node(1).Mesh().Self(), sent); !proto.Equal(got, sent) {
			t.Errorf("got %v, %v; want %v", got, err, sent)
		}
	})
}
