package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

const driverName = "csi.blockrepl.github.io"

// serve answers calls until signaled ends. It leaves devices and mounts as they are, and hands its shares over.
func serve(signaled context.Context, o options, log *slog.Logger) error {
	ln, err := listen(o.socket)
	if err != nil {
		return err
	}
	admin := cluster{newAdmin(o.admin)}
	failed := make(chan error, 2)
	if o.probes != "" {
		at, err := net.Listen("tcp", o.probes)
		if err != nil {
			return fmt.Errorf("--probes: %w", err)
		}
		probes := admin.probes(log)
		defer probes.Close()
		go func() { failed <- probes.Serve(at) }()
	}
	// ctx lasts while the stop waits for a share, because the driver must go on serving that share and reconnecting its devices.
	ctx, cancel := context.WithCancel(context.WithoutCancel(signaled))
	c := &controller{cluster: admin, log: log, copies: o.copies, purge: o.purge, condition: o.condition, jobs: newJobs(ctx, log)}
	server := grpc.NewServer(grpc.UnaryInterceptor(intercept(log)))
	csi.RegisterIdentityServer(server, &identity{cluster: admin})
	csi.RegisterControllerServer(server, c)
	csi.RegisterGroupControllerServer(server, c)
	csi.RegisterSnapshotMetadataServer(server, newMetadataService(admin, o.nbd, log))
	var n *node
	if o.node != "" {
		n = newNode(ctx, o, admin, log)
		defer n.devices.wait()
		csi.RegisterNodeServer(server, n)
	}
	var loops sync.WaitGroup
	defer loops.Wait()
	defer c.jobs.wait()
	defer cancel()
	if err := c.startLoops(ctx, o, &loops); err != nil {
		return err
	}
	if n != nil && o.shares != "" {
		if err := n.runShares(ctx, o, log, &loops); err != nil {
			return err
		}
	}

	log.Info("serving", "version", version, "endpoint", o.socket, "node", o.node)
	go func() { failed <- server.Serve(ln) }()
	select {
	case err := <-failed:
		return err
	case <-signaled.Done():
	}
	if n != nil && n.gateway != nil {
		n.gateway.awaitSettledShares(ctx)
	}
	cancel()
	stopped := make(chan struct{})
	go func() { // if a call hangs in a mount, this goroutine runs until the process exits
		server.GracefulStop()
		close(stopped)
	}()
	select {
	case <-stopped:
	case <-time.After(stopWait):
	}
	return nil
}

// listen listens on a unix socket. It replaces the socket that an earlier process has left at that path, but no other
// kind of file.
func listen(socket string) (net.Listener, error) {
	if info, err := os.Lstat(socket); err == nil && info.Mode().Type() == fs.ModeSocket {
		if err := os.Remove(socket); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	ln, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket})
	if err != nil {
		return nil, fmt.Errorf("--endpoint: %w", err)
	}
	ln.SetUnlinkOnClose(false) // at Close the path may already be the socket of the next driver process
	return ln, nil
}

// intercept bounds each call, and logs changes and errors. It never logs a whole request, which may hold secrets.
func intercept(log *slog.Logger) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		began := time.Now()
		method := path.Base(info.FullMethod)
		response, err := handle(client.OnBehalfOf(ctx, asker(method, request)), request)
		keys := append(subject(request), "method", method, "took", time.Since(began).Round(time.Millisecond))
		switch {
		case err != nil:
			log.Warn("call failed", append(keys, "code", status.Code(err), "err", status.Convert(err).Message())...)
		case method != "Probe" && !strings.Contains(method, "Get") && !strings.Contains(method, "List"):
			log.Info("call done", keys...)
		}
		return response, err
	}
}

// asker describes a call for the audit trail, as in "kubernetes CreateVolume name=pvc-1 claim=shop/db".
func asker(method string, request any) string {
	text := "kubernetes " + method
	for pair := range slices.Chunk(subject(request), 2) {
		text += fmt.Sprintf(" %s=%s", pair...)
	}
	if q, ok := request.(interface{ GetParameters() map[string]string }); ok && q.GetParameters()[claimNameKey] != "" {
		text += " claim=" + q.GetParameters()[claimNamespaceKey] + "/" + q.GetParameters()[claimNameKey]
	}
	return text
}

// subject returns the log keys that identify a request.
func subject(request any) (keys []any) {
	if q, ok := request.(interface{ GetName() string }); ok {
		keys = append(keys, "name", q.GetName())
	}
	if q, ok := request.(interface{ GetVolumeId() string }); ok {
		keys = append(keys, "volume", q.GetVolumeId())
	}
	if q, ok := request.(interface{ GetSnapshotId() string }); ok {
		keys = append(keys, "snapshot", q.GetSnapshotId())
	}
	if q, ok := request.(interface{ GetNodeId() string }); ok {
		keys = append(keys, "node", q.GetNodeId())
	}
	return keys
}

type identity struct {
	csi.UnimplementedIdentityServer
	cluster
}

func (*identity) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: driverName, VendorVersion: version}, nil
}

func (*identity) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	list := []*csi.PluginCapability{{Type: &csi.PluginCapability_VolumeExpansion_{
		VolumeExpansion: &csi.PluginCapability_VolumeExpansion{Type: csi.PluginCapability_VolumeExpansion_ONLINE}}}}
	for _, service := range []csi.PluginCapability_Service_Type{
		csi.PluginCapability_Service_CONTROLLER_SERVICE,
		csi.PluginCapability_Service_GROUP_CONTROLLER_SERVICE,
		csi.PluginCapability_Service_SNAPSHOT_METADATA_SERVICE,
		csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS,
	} {
		list = append(list, &csi.PluginCapability{Type: &csi.PluginCapability_Service_{Service: &csi.PluginCapability_Service{Type: service}}})
	}
	return &csi.GetPluginCapabilitiesResponse{Capabilities: list}, nil
}

// Probe reports "not ready" while the host's server is down. An error would ask for a restart, which cannot help.
func (i *identity) Probe(ctx context.Context, _ *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{Ready: wrapperspb.Bool(i.ping(ctx) == nil)}, nil
}
