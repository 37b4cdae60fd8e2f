package main

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// oneServerPod is an API server that has the servers' DaemonSet and one of its pods.
type oneServerPod struct {
	t                         *testing.T
	template                  object // the resources of the DaemonSet's container
	requests                  amounts
	node, nominated           string
	created, started, deleted time.Time
	driverStarted             time.Time // on node1; zero while it has no running driver
	version                   int
	answer                    int  // the status of the answer to a resize; 0 for success
	listedAll                 bool // whether the last list included pods that have a node
}

func newServerPod(t *testing.T) *oneServerPod {
	requests := amounts{CPU: "500m", Memory: "128Mi"}
	hourAgo := time.Now().Add(-time.Hour)
	return &oneServerPod{t: t, template: object{"requests": requests}, requests: requests, created: hourAgo, driverStarted: hourAgo}
}

func (k *oneServerPod) list(w http.ResponseWriter, r *http.Request) {
	if q := r.URL.Query(); q.Get("labelSelector") == driverLabels && q.Get("fieldSelector") == "spec.nodeName=node1" {
		statuses := []object{{"name": "driver", "state": object{"running": object{"startedAt": k.driverStarted}}}}
		check(k.t, json.NewEncoder(w).Encode(object{"items": []object{{"status": object{"containerStatuses": statuses}}}}))
		return
	}
	k.listedAll = r.URL.Query().Get("fieldSelector") != "spec.nodeName="
	var items []object
	if r.URL.Query().Get("labelSelector") == serverLabels && (k.listedAll || k.node == "") {
		statuses := []object{{"name": "injected", "state": object{"running": object{"startedAt": k.created}}},
			{"name": "server", "state": object{"running": object{"startedAt": k.started}}}}
		containers := []object{{"name": "injected"}, {"name": "server", "resources": object{"requests": k.requests}}}
		items = append(items, object{"metadata": object{"name": "p", "resourceVersion": strconv.Itoa(k.version), "creationTimestamp": k.created, "deletionTimestamp": k.deleted},
			"spec": object{"nodeName": k.node, "containers": containers}, "status": object{"nominatedNodeName": k.nominated, "containerStatuses": statuses}})
	}
	check(k.t, json.NewEncoder(w).Encode(object{"items": items}))
}

// resize changes the pod if it succeeds, or if its status is 500 or more, which stands for a lost answer.
func (k *oneServerPod) resize(w http.ResponseWriter, r *http.Request) {
	var patch serverPod
	check(k.t, json.NewDecoder(r.Body).Decode(&patch))
	if kind := r.Header.Get("Content-Type"); kind != "application/strategic-merge-patch+json" || patch.Metadata.ResourceVersion != strconv.Itoa(k.version) {
		k.t.Errorf("got a patch of the type %s for the version %q", kind, patch.Metadata.ResourceVersion)
	}
	if k.answer == 0 || k.answer >= 500 {
		k.requests = patch.Spec.requests()
		k.version++
	}
	if k.answer != 0 {
		w.WriteHeader(k.answer)
	}
	fmt.Fprint(w, "{}")
}

// newFitter returns the fitter of a controller that has just started.
func (k *oneServerPod) newFitter() *serverFitter {
	routes := http.NewServeMux()
	routes.HandleFunc("GET /api/v1/namespaces/storage/pods", k.list)
	routes.HandleFunc("PATCH /api/v1/namespaces/storage/pods/p/resize", k.resize)
	routes.HandleFunc("GET /apis/apps/v1/namespaces/storage/daemonsets/blockrepl-server", func(w http.ResponseWriter, _ *http.Request) {
		spec := object{"containers": []object{{"name": "server", "resources": k.template}}}
		check(k.t, json.NewEncoder(w).Encode(object{"spec": object{"template": object{"spec": spec}}}))
	})
	return &serverFitter{api: apiOf(routes), log: slog.New(slog.DiscardHandler)}
}

// apiOf returns a Kubernetes client for the namespace "storage". routes answers its requests, without a network.
func apiOf(routes http.Handler) *kubeapi.Client {
	send := func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		routes.ServeHTTP(w, r)
		return w.Result(), nil
	}
	return &kubeapi.Client{Base: "http://model", Namespace: "storage", TokenFile: os.DevNull, HTTP: &http.Client{Transport: transport(send)}}
}

// wantAfterRound plays a round, and checks the pod's requests.
func (k *oneServerPod) wantAfterRound(f *serverFitter, when string, want amounts) {
	k.t.Helper()
	check(k.t, f.round(k.t.Context()))
	if k.requests != want {
		k.t.Fatalf("%s: the pod requests %v, want %v", when, k.requests, want)
	}
}

// Bug: on a full node, the server's pod waited for ever for an evicted pod that could not stop without the server.
// The lab's scenario "crowded" plays this with a real scheduler and kubelet.
func TestServerRequestsNothingUntilItRunsOnAFullNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newServerPod(t)
		f, whole := k.newFitter(), k.requests
		k.wantAfterRound(f, "while no eviction can make room", whole)
		k.nominated, k.created = "node1", time.Now()
		time.Sleep(30 * time.Second)
		k.wantAfterRound(f, "during the default grace period of the evicted pods", whole)
		time.Sleep(fitEvery)
		k.wantAfterRound(f, "when the evicted pods do not stop", loweredRequests)
		k.node = "node1"
		time.Sleep(time.Hour)
		k.wantAfterRound(f, "while its image is pulled", loweredRequests)
		k.started = time.Now()
		time.Sleep(raiseAfter - time.Second)
		k.wantAfterRound(f, "while its server starts", loweredRequests)
		time.Sleep(time.Second)
		k.wantAfterRound(f, "when its server runs", whole)
		k.wantAfterRound(f, "although it has kept its nomination", whole)
		k.wantAfterRound(f, "from then on", whole)
		if k.listedAll {
			t.Error("the fitter keeps listing the pods of all servers")
		}
	})
}

func TestNoPodIsEvictedForAServerThatIsEnding(t *testing.T) {
	k := newServerPod(t)
	k.requests, k.node, k.started, k.deleted = loweredRequests, "node1", k.created, time.Now()
	k.wantAfterRound(k.newFitter(), "while it is deleted", loweredRequests)
}

// Without the driver, a writer that kubelet evicts cannot stop, and kubelet would not start the driver meanwhile.
func TestNoPodIsEvictedForAServerBeforeItsDriverRuns(t *testing.T) {
	k := newServerPod(t)
	f, whole := k.newFitter(), k.requests
	k.requests, k.node, k.started, k.driverStarted = loweredRequests, "node1", k.created, time.Time{}
	k.wantAfterRound(f, "without a driver", loweredRequests)
	k.driverStarted = time.Now().Add(time.Hour)
	k.wantAfterRound(f, "before the driver has run for long enough", loweredRequests)
	k.driverStarted = k.created
	k.wantAfterRound(f, "when the driver runs", whole)
}

func TestNewControllerRaisesALoweredServer(t *testing.T) {
	for _, c := range []struct {
		template object
		want     amounts
	}{
		{object{"requests": object{"cpu": "2", "memory": "1Gi"}, "limits": object{"memory": "2Gi"}}, amounts{"2", "1Gi"}},
		{object{"requests": object{"cpu": "2"}, "limits": object{"memory": "2Gi"}}, amounts{"2", "2Gi"}},
		{object{"requests": object{"cpu": "2"}}, amounts{"2", "0"}},
	} {
		k := newServerPod(t)
		k.template, k.requests, k.node, k.started = c.template, loweredRequests, "node1", k.created
		k.wantAfterRound(k.newFitter(), fmt.Sprint("with ", c.template), c.want)
	}
}

func TestServerResizeThatFails(t *testing.T) {
	k := newServerPod(t)
	f, whole := k.newFitter(), k.requests
	k.nominated, k.answer = "node1", http.StatusConflict
	k.wantAfterRound(f, "when the pod has changed meanwhile", whole)
	for _, k.answer = range []int{http.StatusForbidden, http.StatusNotFound, http.StatusGatewayTimeout} {
		if err := f.round(t.Context()); !kubeapi.HasCode(err, k.answer) {
			t.Errorf("got %v, want the status %d", err, k.answer)
		}
	}
	k.node, k.started, k.answer = "node1", k.created, 0
	k.wantAfterRound(f, "after a resize whose answer was lost", whole)
}
