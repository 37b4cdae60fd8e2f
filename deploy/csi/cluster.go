package main

import (
	"context"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// cluster gives access to the blockrepl servers, through the admin API of the server on this host. Its methods return
// gRPC errors.
type cluster struct{ admin *client.Client }

// clusterState is the state of servers and volumes at one time.
type clusterState struct {
	client.ClusterStatus
	began time.Time
}

// readState asks all servers about all volumes.
func (c cluster) readState(ctx context.Context) (*clusterState, error) {
	ctx, cancel := context.WithTimeout(ctx, stateWait)
	defer cancel()
	began := time.Now()
	s, err := c.admin.ClusterStatus(ctx, "")
	return &clusterState{s, began}, rpcError(err, codes.Unavailable)
}

// readPart returns the part of the cluster's state that q selects.
func (c cluster) readPart(ctx context.Context, q client.StatusQuery) (*clusterState, error) {
	if len(q.Volumes) > client.PageMax {
		return c.readState(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, stateWait)
	defer cancel()
	began := time.Now()
	s, err := c.admin.StatusOf(ctx, q)
	return &clusterState{s, began}, rpcError(err, codes.Unavailable)
}

// readVolumes returns the state of the volumes to which the given volume ids or snapshot ids refer. The result's list
// of servers may be limited to the members of those volumes.
func (c cluster) readVolumes(ctx context.Context, ids ...string) (*clusterState, error) {
	return c.readPart(ctx, client.StatusQuery{Volumes: volumeUUIDs(ids...)})
}

// readServers returns the state of all servers, without any volume.
func (c cluster) readServers(ctx context.Context) (*clusterState, error) {
	return c.readPart(ctx, client.StatusQuery{AllServers: true})
}

// volumeUUIDs returns the volume uuids that the given volume ids or snapshot ids contain. It skips malformed ids,
// which lookUp reports.
func volumeUUIDs(ids ...string) (uuids []string) {
	for _, id := range ids {
		if uuid, _, _ := strings.Cut(id, "@"); volumeID.MatchString(uuid) {
			uuids = append(uuids, uuid)
		}
	}
	return uuids
}

// server returns a server's status, which is empty if the cluster has no such server.
func (s *clusterState) server(id string) client.ServerStatus {
	if i := slices.IndexFunc(s.Servers, func(s client.ServerStatus) bool { return s.Server == id }); i >= 0 {
		return s.Servers[i]
	}
	return client.ServerStatus{}
}

// absent returns the servers that may hold copies and do not answer.
func (s *clusterState) absent() (ids []string) {
	for _, server := range s.Servers {
		if !server.Answers && !server.Door {
			ids = append(ids, server.Server)
		}
	}
	return ids
}

// find returns the volume with an id, and the state from which it was read. Its errors are those of lookUp.
func (c cluster) find(ctx context.Context, id string) (*client.ClusterVolume, *clusterState, error) {
	s, err := c.readVolumes(ctx, id)
	if err != nil {
		return nil, nil, err
	}
	v, err := c.lookUp(ctx, s, id)
	return v, s, err
}

// lookUp returns the volume with an id. The error is NotFound only if the volume is certainly gone. It is Unavailable
// while the volume is unreachable.
func (c cluster) lookUp(ctx context.Context, s *clusterState, id string) (*client.ClusterVolume, error) {
	if !volumeID.MatchString(id) {
		return nil, status.Errorf(codes.NotFound, "no volume has the id %q: want the UUID of a volume, and not its name", id)
	}
	if v := s.VolumeByID(id); v != nil {
		if v.State == client.StateUnreachable {
			return nil, status.Error(codes.Unavailable, stateText(v))
		}
		return v, nil
	}
	switch at, err := c.admin.Presence(ctx, id, id); {
	case err != nil:
		return nil, rpcError(err, codes.Unavailable)
	case !at.Gone:
		return nil, status.Errorf(codes.Unavailable, "volume %s is on no server that answers; see `blockrepl status`", id)
	}
	return nil, status.Errorf(codes.NotFound, "cluster %s has no volume %s", s.Cluster, id)
}

// lookUpSnapshot returns the snapshot with an id. As in lookUp, NotFound means that it is certainly gone.
func (c cluster) lookUpSnapshot(ctx context.Context, s *clusterState, text string) (v *client.ClusterVolume, b client.Snapshot, err error) {
	id, err := parseSnapshotID(text)
	if err != nil {
		return nil, b, err
	}
	if v, err = c.lookUp(ctx, s, id.volume); err != nil {
		return nil, b, err
	}
	list, err := c.admin.ByID(v.UUID).Snapshots(ctx, v.Name)
	switch i := slices.IndexFunc(list.Snapshots, id.matches); {
	case err != nil:
		return nil, b, rpcError(err, codes.Unavailable)
	case i >= 0:
		return v, list.Snapshots[i], nil
	case len(list.Silent) > 0:
		return nil, b, status.Errorf(codes.Unavailable, "snapshot %s of volume %s is on no server that answers; start or replace these: %s",
			id.name, v.Name, strings.Join(slices.Sorted(maps.Keys(list.Silent)), ", "))
	}
	return nil, b, status.Errorf(codes.NotFound, "volume %s has no snapshot %s; if you did not delete it, see `%v`", v.Name, id.name, finding.Run("events", v.Name))
}

func errLostSnapshot(v *client.ClusterVolume, b client.Snapshot) error {
	return status.Errorf(codes.NotFound, "snapshot %s of volume %s is lost: no copy has its content; see `%v`", b.Name, v.Name, finding.Run("status", v.Name))
}

// rpcError translates a server's error into a gRPC error, and nil into nil. If the server refused the command, the code
// is refused. A server's "not found" becomes Unavailable, so that the caller retries: the driver names only volumes
// that the cluster's state has just shown, and the next attempt finds out whether the volume is gone.
func rpcError(err error, refused codes.Code) error {
	if e, ok := errors.AsType[*client.CommandError](err); ok && (e.Overcommitted || e.OverQuota) {
		refused = codes.ResourceExhausted
	}
	if err == nil {
		return nil
	}
	code := codes.Unavailable
	text := errorText(err)
	if text != err.Error() {
		text += "; see `" + finding.Run("status").Text + "`"
	}
	if e, ok := errors.AsType[*client.CommandError](err); ok {
		switch e.Code {
		case client.CodeBadRequest:
			code = codes.InvalidArgument
		case client.CodeRefused, client.CodeSplitBrain:
			code = refused
		}
	} else if _, ok := errors.AsType[*client.NoAnswerError](err); ok {
		text = "the server on the driver's node does not answer: " + text
	}
	return status.Error(code, text)
}

var flagWord = regexp.MustCompile(`(^|[\s(` + "`" + `])--[a-z]`)

// errorText returns the text of err without the advice that names a command-line flag. The text ends up in the
// Kubernetes events of a claim, whose reader has typed no command to which a flag could be added. Only advice that err
// carries as a value is omitted, and never a part of it, because a step may be harmful without the one before it.
func errorText(err error) string {
	var advice []string
	if f, ok := errors.AsType[*term.Failure](err); ok {
		advice = append(advice, f.Next)
	}
	if e, ok := errors.AsType[*client.CommandError](err); ok {
		advice = append(advice, e.Next, e.FlagAdvice)
	}
	text := err.Error()
	for _, a := range advice {
		if flagWord.MatchString(a) {
			text = strings.ReplaceAll(text, "; "+a, "")
		}
	}
	return text
}

func notFound(err error) bool { return status.Code(err) == codes.NotFound }

// unlessGone returns nil for NotFound. Deleting or releasing something that is gone succeeds.
func unlessGone(err error) error {
	if notFound(err) {
		return nil
	}
	return err
}
