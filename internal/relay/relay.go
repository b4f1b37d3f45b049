// Package relay passes a request about a scheduled job between two members that aren't connected. It's part of the core,
// because the only node between them may be one that has no scheduled job.
package relay

import (
	"context"
	"errors"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// SchedulePrefix precedes a job's name in the subject on which its candidates answer.
const SchedulePrefix = "$schedule/"

const (
	subject             = "$schedule-relay"
	toHeader, jobHeader = "$to", "$job"
)

// Serve makes this node a relay.
func Serve(m *mesh.Mesh) error {
	return m.Respond(subject, func(ctx context.Context, msg mesh.Message) ([]byte, error) {
		return Direct(ctx, m, transport.Node(msg.Header[toHeader]), msg.Header[jobHeader], msg.Data)
	})
}

// Direct sends a request about a job. The reply is empty if the node doesn't have that job, or is stopping.
func Direct(ctx context.Context, m *mesh.Mesh, to transport.Node, job string, data []byte) ([]byte, error) {
	reply, err := m.Request(ctx, to, SchedulePrefix+job, data)
	if errors.Is(err, mesh.ErrNoHandler) || errors.Is(err, mesh.ErrStopping) {
		return nil, nil
	}
	return reply, err
}

// Through has another node call [Direct].
func Through(ctx context.Context, m *mesh.Mesh, via, to transport.Node, job string, data []byte) ([]byte, error) {
	return m.Request(ctx, via, subject, data, mesh.WithHeader(toHeader, string(to)), mesh.WithHeader(jobHeader, job))
}
