package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// apiOf returns a Kubernetes client for the namespace "storage". routes answers its requests, without a network.
func apiOf(routes http.Handler) *kubeapi.Client {
	send := func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		routes.ServeHTTP(w, r)
		return w.Result(), nil
	}
	return &kubeapi.Client{Base: "http://model", Namespace: "storage", TokenFile: os.DevNull, HTTP: &http.Client{Transport: transport(send)}}
}

func TestServerThatWaitsOnAFullNodeGetsOneEventAndHarmsNoPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		created := time.Now()
		pod := func(name, nominated string) object {
			return object{"metadata": object{"namespace": "storage", "name": name, "uid": name, "creationTimestamp": created},
				"status": object{"nominatedNodeName": nominated}}
		}
		var events []string
		routes := http.NewServeMux()
		routes.HandleFunc("/", func(_ http.ResponseWriter, r *http.Request) { t.Errorf("got the request %s %s", r.Method, r.URL) })
		routes.HandleFunc("GET /api/v1/namespaces/storage/pods", func(w http.ResponseWriter, _ *http.Request) {
			check(t, json.NewEncoder(w).Encode(object{"items": []object{pod("server", "node1"), pod("evicts-nobody", "")}}))
		})
		routes.HandleFunc("POST /api/v1/namespaces/storage/events", func(w http.ResponseWriter, r *http.Request) {
			var event struct {
				InvolvedObject reference
				Message        string
			}
			check(t, json.NewDecoder(r.Body).Decode(&event))
			events = append(events, fmt.Sprint(event.InvolvedObject.Name, " after ", time.Since(created), ": ", event.Message))
			fmt.Fprint(w, "{}")
		})
		w := &pendingWatch{api: apiOf(routes), log: slog.New(slog.DiscardHandler)}
		for ; time.Since(created) < time.Hour; time.Sleep(pendingEvery) {
			check(t, w.round(t.Context()))
		}
		if len(events) != 1 || !strings.HasPrefix(events[0], "server after 1m0s: the node node1 is full") {
			t.Errorf("got the events %q, want one for the server", events)
		}
	})
}

// A pod that started with a volume would hang, and could then not be deleted to make room for the server.
func TestNoVolumeIsPublishedWithoutTheServer(t *testing.T) {
	dir := t.TempDir()
	check(t, os.WriteFile(filepath.Join(dir, "refuses"), nil, 0o600))
	nodeWith := func(socket string) *node {
		return &node{cluster: cluster{admin: newAdmin([]client.Addr{client.Addr("unix:" + filepath.Join(dir, socket))})}}
	}
	for _, socket := range []string{"missing", "refuses"} {
		for kind, published := range map[string]map[string]string{"device": nil, "share": {serialKey: "serial"}} {
			_, err := nodeWith(socket).NodePublishVolume(t.Context(), &csi.NodePublishVolumeRequest{VolumeId: "id", PublishContext: published,
				StagingTargetPath: "/staging", TargetPath: filepath.Join(dir, "pod"), VolumeCapability: new(claim).capability()})
			if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "the server on this node does not answer") {
				t.Errorf("a %s with the socket %q: got %v, want FailedPrecondition for lack of the server", kind, socket, err)
			}
		}
		// A restarted kubelet repeats the call for the mounts of running pods. /proc stands for such a mount.
		check(t, nodeWith(socket).refuseWithoutServer(t.Context(), "/proc"))
	}

	// A server that listens, but does not answer in time, is only slow.
	slow, err := net.Listen("unix", filepath.Join(dir, "slow"))
	check(t, err)
	defer slow.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	check(t, nodeWith("slow").refuseWithoutServer(ctx, filepath.Join(dir, "pod")))
}
