package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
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

// fullNode is an API server that has the pods of node1, and a server's pod that waits for room there.
type fullNode struct {
	t         *testing.T
	created   time.Time // of the server's pod
	nominated string
	pods      []placedPod
	answer    int      // the status of the answer to a deletion; 0 for success
	deleted   []string // each has a pod's name and its grace period
	events    []string // the names of the pods that have got an event
}

// placedPod is a pod on the node. Its times are seconds after the creation of the server's pod.
type placedPod struct {
	name                                          string
	created, placed, priority, grace              int
	claim                                         string // "ephemeral" for the pod's own claim
	starting, initializing, leaving, done, static bool
}

// evictedWriter cannot stop without the server.
var evictedWriter = placedPod{name: "writer", created: -900, placed: -900, claim: "ours", leaving: true, grace: 1800}

func newFullNode(t *testing.T, pods ...placedPod) *fullNode {
	return &fullNode{t: t, created: time.Now(), nominated: "node1", pods: pods}
}

func (k *fullNode) describe(p placedPod) object {
	at := func(seconds int) time.Time { return k.created.Add(time.Duration(seconds) * time.Second) }
	metadata := object{"namespace": "shop", "name": p.name, "uid": "uid-" + p.name, "creationTimestamp": at(p.created)}
	if p.leaving {
		metadata["deletionTimestamp"] = at(p.grace)
	}
	if p.static {
		metadata["annotations"] = object{"kubernetes.io/config.mirror": "hash"}
	}
	volume := object{"name": "v", "emptyDir": object{}}
	if p.claim == "ephemeral" {
		volume = object{"name": "v", "ephemeral": object{"volumeClaimTemplate": object{}}}
	} else if p.claim != "" {
		volume = object{"name": "v", "persistentVolumeClaim": object{"claimName": p.claim}}
	}
	running := []object{{"state": object{"running": object{"startedAt": at(p.placed)}}}}
	status := object{"phase": "Pending", "containerStatuses": []object{{"state": object{"waiting": object{}}}},
		"conditions": []object{{"type": "Ready", "lastTransitionTime": at(5)}, {"type": "PodScheduled", "lastTransitionTime": at(p.placed)}}}
	switch {
	case p.done:
		status["phase"] = "Succeeded"
	case p.initializing:
		status["initContainerStatuses"] = running
	case !p.starting:
		status["phase"], status["containerStatuses"] = "Running", running
	}
	return object{"metadata": metadata, "status": status, "spec": object{"priority": p.priority, "terminationGracePeriodSeconds": p.grace, "volumes": []object{volume}}}
}

func (k *fullNode) delete(w http.ResponseWriter, r *http.Request) {
	var options struct {
		Preconditions      struct{ UID string }
		GracePeriodSeconds int
	}
	check(k.t, json.NewDecoder(r.Body).Decode(&options))
	name := r.PathValue("name")
	if options.Preconditions.UID != "uid-"+name {
		k.t.Errorf("the deletion of %s could hit its replacement, because it names the uid %q", name, options.Preconditions.UID)
	}
	if k.answer != 0 {
		w.WriteHeader(k.answer)
		return
	}
	k.deleted = append(k.deleted, fmt.Sprint(name, " ", options.GracePeriodSeconds))
	k.pods = slices.DeleteFunc(k.pods, func(p placedPod) bool { return p.name == name })
	fmt.Fprint(w, "{}")
}

// newMaker returns the room maker of a controller that has just started.
func (k *fullNode) newMaker() *roomMaker {
	routes := http.NewServeMux()
	list := func(path, selectors string, items func() []object) {
		routes.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) {
			if got := r.URL.Query().Get("labelSelector") + r.URL.Query().Get("fieldSelector"); got != selectors {
				k.t.Errorf("%s is listed with the selectors %q, want %q", path, got, selectors)
			}
			check(k.t, json.NewEncoder(w).Encode(object{"items": items()}))
		})
	}
	list("/api/v1/namespaces/storage/pods", nodeLabels+"spec.nodeName=", func() []object {
		return []object{{"metadata": object{"name": "server", "uid": "uid-server", "creationTimestamp": k.created},
			"spec": object{"priority": 2_000_001_000}, "status": object{"nominatedNodeName": k.nominated}}}
	})
	list("/api/v1/pods", "spec.nodeName=node1", func() (items []object) {
		for _, p := range k.pods {
			items = append(items, k.describe(p))
		}
		return items
	})
	list("/api/v1/persistentvolumes", "", func() (items []object) {
		for claim, driver := range map[string]string{"ours": driverName, "scratch-v": driverName, "foreign": "csi.example.com"} {
			items = append(items, object{"spec": object{"claimRef": object{"namespace": "shop", "name": claim}, "csi": object{"driver": driver}}})
		}
		return items
	})
	routes.HandleFunc("DELETE /api/v1/namespaces/shop/pods/{name}", k.delete)
	routes.HandleFunc("POST /api/v1/namespaces/shop/events", func(w http.ResponseWriter, r *http.Request) {
		var event struct{ InvolvedObject reference }
		check(k.t, json.NewDecoder(r.Body).Decode(&event))
		k.events = append(k.events, event.InvolvedObject.Name)
		fmt.Fprint(w, "{}")
	})
	return &roomMaker{api: apiOf(routes), log: slog.New(slog.DiscardHandler)}
}

// wantAfter lets the makers play their rounds for a time, and checks all deletions so far.
func (k *fullNode) wantAfter(d time.Duration, makers []*roomMaker, want ...string) {
	k.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(fitEvery) {
		for _, m := range makers {
			check(k.t, m.round(k.t.Context()))
		}
	}
	if !slices.Equal(k.deleted, want) {
		k.t.Fatalf("after %v: deleted %q, want %q", time.Since(k.created), k.deleted, want)
	}
}

// Bug: on a node at its maximum number of pods, a protected pod took the place of the restarted server, which then waited
// for ever for an evicted writer. The lab's scenario "full" plays this with a real scheduler and kubelet.
func TestTwoControllersDeleteOnePodAtATimeForAServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newFullNode(t, evictedWriter,
			placedPod{name: "web", created: -100, placed: -100, grace: 5},
			placedPod{name: "taker", created: -500, placed: -1, grace: 1800},
			placedPod{name: "oldest", created: -800, placed: -800})
		makers := []*roomMaker{k.newMaker(), k.newMaker()}
		k.wantAfter(deleteAfter, makers)
		k.wantAfter(fitEvery, makers, "taker 30")
		k.wantAfter(deleteAfter-fitEvery, makers, "taker 30")
		k.wantAfter(fitEvery, makers, "taker 30", "web 5")
		k.nominated = ""
		k.wantAfter(time.Hour, makers, "taker 30", "web 5")
		if want := []string{"taker", "web"}; !slices.Equal(k.events, want) {
			t.Errorf("got events for %q, want %q", k.events, want)
		}
	})
}

func TestWhichPodIsDeletedForAServer(t *testing.T) {
	for _, c := range []struct {
		last placedPod // the pod that came to the node last
		want string
	}{
		{placedPod{name: "plain"}, "plain 0"},
		{placedPod{name: "important", priority: 1_000_000_000}, "important 0"},
		{placedPod{name: "other-driver", claim: "foreign"}, "other-driver 0"},
		{placedPod{name: "not-started", claim: "ours", starting: true}, "not-started 0"},
		{placedPod{name: "leaving", leaving: true, grace: 600}, "earlier 0"},
		{placedPod{name: "database", claim: "ours"}, "earlier 0"},
		{placedPod{name: "migration", claim: "ours", initializing: true}, "earlier 0"},
		{placedPod{name: "scratch", claim: "ephemeral"}, "earlier 0"},
		{placedPod{name: "critical", priority: 2_000_000_000}, "earlier 0"},
		{placedPod{name: "static", static: true}, "earlier 0"},
		{placedPod{name: "created-later", created: 1, placed: 1}, "earlier 0"},
		{placedPod{name: "finished", done: true}, "earlier 0"},
	} {
		synctest.Test(t, func(t *testing.T) {
			k := newFullNode(t, evictedWriter, c.last, placedPod{name: "earlier", created: -9, placed: -9})
			k.wantAfter(deleteAfter+fitEvery, []*roomMaker{k.newMaker()}, c.want)
		})
	}
}

func TestCriticalPodsAreDeletedLastForAServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newFullNode(t, evictedWriter, placedPod{name: "network", priority: 2_000_001_000}, placedPod{name: "dns", priority: 2_000_000_000},
			placedPod{name: "web", created: -9, placed: -9})
		m := k.newMaker()
		k.wantAfter(3*deleteAfter, []*roomMaker{m}, "web 0", "dns 0")
		time.Sleep(deleteAfter)
		if err := m.round(t.Context()); err == nil {
			t.Errorf("got no error although only a node-critical pod is left; deleted %q", k.deleted)
		}
	})
}

func TestCrashingPodDoesNotDelayTheDeletionForAServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newFullNode(t, placedPod{name: "crashing", claim: "ours"}, evictedWriter, placedPod{name: "web", created: -9, placed: -9})
		makers := []*roomMaker{k.newMaker()}
		for range 1 + deleteAfter/fitEvery {
			k.pods[0].starting = !k.pods[0].starting
			k.wantAfter(fitEvery, makers)
		}
		k.wantAfter(fitEvery, makers, "web 0")
	})
}

func TestDeletionsThatDoNotHelpAServerEnd(t *testing.T) {
	for pods, why := range map[int]string{3: "no pod that the controller may delete", 2 * deletionsMax: "although 10 pods have left"} {
		synctest.Test(t, func(t *testing.T) {
			k := newFullNode(t, evictedWriter)
			for i := range pods {
				k.pods = append(k.pods, placedPod{name: fmt.Sprint("web", i)})
			}
			makers := []*roomMaker{k.newMaker(), k.newMaker()}
			var err error
			for round := range 360 {
				err = makers[round%2].round(t.Context())
				time.Sleep(fitEvery / 2)
			}
			if len(k.deleted) != min(pods, deletionsMax) || !strings.Contains(fmt.Sprint(err), why) {
				t.Errorf("deleted %d of %d pods, and got %v, want %q", len(k.deleted), pods, err, why)
			}
		})
	}
}

func TestNoPodIsDeletedOnANodeWithoutOurVolumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newFullNode(t, placedPod{name: "slow", claim: "foreign", leaving: true}, placedPod{name: "taker"})
		k.wantAfter(2*deleteAfter, []*roomMaker{k.newMaker()})
	})
}

func TestDeletionForAServerThatFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newFullNode(t, evictedWriter, placedPod{name: "taker"})
		makers := []*roomMaker{k.newMaker()}
		for _, k.answer = range []int{http.StatusNotFound, http.StatusConflict} {
			k.wantAfter(2*deleteAfter, makers)
		}
		k.answer = http.StatusForbidden
		if err := makers[0].round(t.Context()); !kubeapi.HasCode(err, k.answer) {
			t.Errorf("got %v, want the status %d", err, k.answer)
		}
		k.answer = 0
		k.wantAfter(fitEvery, makers, "taker 0")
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
