package main

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// cluster is the servers, reached through the one on this host. Its methods return gRPC errors.
type cluster struct{ admin *client.Client }

// clusterState is the state of all servers and volumes at one time.
type clusterState struct {
	client.ClusterStatus
	began time.Time
}

func (c cluster) readState(ctx context.Context) (*clusterState, error) {
	began := time.Now()
	s, err := c.admin.ClusterStatus(ctx, "")
	return &clusterState{s, began}, rpcError(err, codes.Unavailable)
}

// server returns a server's status, which is empty if the cluster has no such server.
func (s *clusterState) server(id string) client.ServerStatus {
	if i := slices.IndexFunc(s.Servers, func(s client.ServerStatus) bool { return s.Server == id }); i >= 0 {
		return s.Servers[i]
	}
	return client.ServerStatus{}
}

// find reads the cluster's state, and looks one volume up in it.
func (c cluster) find(ctx context.Context, id string) (*client.ClusterVolume, *clusterState, error) {
	s, err := c.readState(ctx)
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
		return nil, status.Errorf(codes.NotFound, "no volume has the id %q: want a UUID, as in `blockrepl volume list --json`", id)
	}
	if i := slices.IndexFunc(s.ClusterVolumes, func(v client.ClusterVolume) bool { return v.UUID == id }); i >= 0 {
		if v := &s.ClusterVolumes[i]; v.State == client.StateUnreachable {
			return nil, status.Errorf(codes.Unavailable, "volume %s is %s: %s; next: %s", v.Name, v.State, v.Reason, v.Next)
		}
		return &s.ClusterVolumes[i], nil
	}
	switch at, err := c.admin.Presence(ctx, id, id); {
	case err != nil:
		return nil, rpcError(err, codes.Unavailable)
	case !at.Gone:
		return nil, status.Errorf(codes.Unavailable, "volume %s is on no server that answers; see `blockrepl status`", id)
	}
	return nil, status.Errorf(codes.NotFound, "cluster %s has no volume %s", s.Cluster, id)
}

// lookUpSnapshot returns the bookmark with an id. As in lookUp, NotFound means that it is certainly gone.
func (c cluster) lookUpSnapshot(ctx context.Context, s *clusterState, text string) (v *client.ClusterVolume, b client.Bookmark, err error) {
	id, err := parseSnapshotID(text)
	if err != nil {
		return nil, b, err
	}
	if v, err = c.lookUp(ctx, s, id.volume); err != nil {
		return nil, b, err
	}
	list, err := c.admin.ByID(v.UUID).Bookmarks(ctx, v.Name)
	switch i := slices.IndexFunc(list.Bookmarks, id.matches); {
	case err != nil:
		return nil, b, rpcError(err, codes.Unavailable)
	case i >= 0:
		return v, list.Bookmarks[i], nil
	case len(list.Silent) > 0:
		return nil, b, status.Errorf(codes.Unavailable, "snapshot %s of volume %s is on no server that answers; start or replace these: %s",
			id.bookmark, v.Name, strings.Join(slices.Sorted(maps.Keys(list.Silent)), ", "))
	}
	return nil, b, status.Errorf(codes.NotFound, "volume %s has no snapshot %s; if you did not delete it, see `blockrepl events %[1]s`", v.Name, id.bookmark)
}

// removed returns the name under which a removed volume is kept, or "".
func (c cluster) removed(ctx context.Context, id string) (string, error) {
	list, err := c.admin.Volumes(ctx)
	for _, v := range list.Removed {
		if v.UUID == id && !v.Copy {
			return v.Name, nil
		}
	}
	return "", rpcError(err, codes.Unavailable)
}

// rpcError translates a server's error, or nil. A refusal gets the code refused. "Not found" means "try again":
// requests name only a volume that the cluster's state has just shown, and the next attempt finds out whether it is gone.
func rpcError(err error, refused codes.Code) error {
	if err == nil {
		return nil
	}
	code := codes.Unavailable
	if e, ok := errors.AsType[*client.CommandError](err); ok {
		switch e.Code {
		case client.CodeBadRequest:
			code = codes.InvalidArgument
		case client.CodeTimeout:
			code = codes.DeadlineExceeded
		case client.CodeRefused, client.CodeSplitBrain:
			code = refused
		}
	} else if errors.Is(err, context.DeadlineExceeded) {
		code = codes.DeadlineExceeded
	}
	return status.Error(code, err.Error())
}

func notFound(err error) bool { return status.Code(err) == codes.NotFound }

// unlessGone returns nil for NotFound. Deleting or releasing something that is gone succeeds.
func unlessGone(err error) error {
	if notFound(err) {
		return nil
	}
	return err
}
