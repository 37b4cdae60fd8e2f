package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// guardedCluster is a model of the parts of Kubernetes that guards depend on: the API server, evictions, kubelet and
// drains. Each node is named like its server. One goroutine at a time may use it.
type guardedCluster struct {
	t       *testing.T
	state   *clusterState
	nodes   map[string]*fakeNode
	pods    map[string]*guardPod
	budgets map[string]*fakeBudget
	ledger  map[string]string
	version int      // the ledger's resourceVersion
	salts   int      // counts the calls of newSalt
	events  []string // each has its node, and its message up to the advice
}

type fakeNode struct {
	cordoned  bool
	karpenter bool     // Karpenter is removing the node; it evicts no guard, and waits until the node has no pod
	draining  bool     // a drain has begun, and has not finished
	listed    []string // the pods that the drain found at its start
}

type fakeBudget struct {
	Metadata kubeapi.Metadata
	Spec     struct{ MinAvailable int }
	allowed  int // status.disruptionsAllowed, which lags behind the pods
}

func newGuardedCluster(t *testing.T, state *clusterState) *guardedCluster {
	k := &guardedCluster{t: t, state: state, nodes: map[string]*fakeNode{}, pods: map[string]*guardPod{}, budgets: map[string]*fakeBudget{}, ledger: map[string]string{}}
	for _, s := range state.Servers {
		k.nodes[s.Server] = new(fakeNode)
	}
	return k
}

type transport func(*http.Request) (*http.Response, error)

func (f transport) RoundTrip(q *http.Request) (*http.Response, error) { return f(q) }

// controller returns the guards of one controller. Unless pause is nil, the controller calls it before each request,
// and the request fails if pause returns false.
func (k *guardedCluster) controller(pause func() bool) *guards {
	send := func(q *http.Request) (*http.Response, error) {
		if pause != nil && !pause() {
			return nil, errors.New("the request is lost")
		}
		code, answer := k.serve(q)
		w := httptest.NewRecorder()
		w.WriteHeader(code)
		err := json.NewEncoder(w).Encode(answer)
		return w.Result(), err
	}
	return &guards{
		readState: func(context.Context) (*clusterState, error) { return k.state, nil },
		newSalt:   func() string { k.salts++; return strconv.Itoa(k.salts) },
		api:       &kubeapi.Client{Base: "http://model", TokenFile: os.DevNull, HTTP: &http.Client{Transport: transport(send)}},
		log:       slog.New(slog.DiscardHandler),
		namespace: "guards",
	}
}

func (k *guardedCluster) serve(q *http.Request) (code int, answer any) {
	decode := func(into any) { check(k.t, json.NewDecoder(q.Body).Decode(into)) }
	switch last := path.Base(q.URL.Path); q.Method + " " + last {
	case "GET " + ledgerName:
		answer = object{"metadata": object{"resourceVersion": strconv.Itoa(k.version)}, "data": k.ledger}
	case "PATCH " + ledgerName:
		var patch ledgerPatch
		decode(&patch)
		return k.patchLedger(patch), object{}
	case "GET nodes":
		answer = object{"items": k.nodeObjects()}
	case "GET pods":
		answer = object{"items": inOrder(k.pods)}
	case "GET poddisruptionbudgets":
		answer = object{"items": inOrder(k.budgets)}
	case "POST pods":
		p := new(guardPod)
		decode(p)
		p.Status.Phase = "Pending"
		p.Metadata.CreationTimestamp = time.Now().Add(time.Hour) // so that the pod is never late to start
		k.pods[p.Metadata.Name] = p
	case "POST poddisruptionbudgets":
		b := new(fakeBudget)
		decode(b)
		k.budgets[b.Metadata.Name] = b
	case "POST events":
		var event struct {
			InvolvedObject reference
			Message        string
		}
		decode(&event)
		k.events = append(k.events, event.InvolvedObject.Name+": "+strings.Split(event.Message, ";")[0])
	case "DELETE " + last:
		delete(k.pods, last)
		delete(k.budgets, last)
	default:
		k.t.Errorf("unexpected request %s %s", q.Method, q.URL)
	}
	return http.StatusOK, answer
}

type ledgerPatch struct {
	Metadata struct{ ResourceVersion string }
	Data     map[string]*string
}

func (k *guardedCluster) patchLedger(patch ledgerPatch) (code int) {
	if patch.Metadata.ResourceVersion != strconv.Itoa(k.version) {
		return http.StatusConflict
	}
	before := maps.Clone(k.ledger)
	for key, value := range patch.Data {
		delete(k.ledger, key)
		if value != nil {
			k.ledger[key] = *value
		}
	}
	if !maps.Equal(before, k.ledger) {
		k.version++
	}
	return http.StatusOK
}

func inOrder[T any](byName map[string]T) (list []T) {
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		list = append(list, byName[name])
	}
	return list
}

func (k *guardedCluster) nodeObjects() (list []object) {
	for _, name := range slices.Sorted(maps.Keys(k.nodes)) {
		spec := object{"unschedulable": k.nodes[name].cordoned}
		if k.nodes[name].karpenter {
			spec["taints"] = []object{{"key": "karpenter.sh/disrupted"}}
		}
		ids := fmt.Sprintf(`{%q: "%s/%[2]s"}`, driverName, name)
		list = append(list, object{"metadata": object{"name": name, "annotations": object{nodeIDs: ids}}, "spec": spec})
	}
	return list
}

func (k *guardedCluster) podsOn(node string) []*guardPod {
	return slices.DeleteFunc(inOrder(k.pods), func(p *guardPod) bool { return p.Spec.NodeName != node })
}

// startPod starts one pending pod on a node, as kubelet would.
func (k *guardedCluster) startPod(node string) {
	for _, p := range k.podsOn(node) {
		if p.Status.Phase == "Pending" {
			p.Status.Phase = "Running"
			p.Status.Conditions = []podCondition{{"Ready", "True"}}
			return
		}
	}
}

// countHealthyPods brings the budgets' status up to date, as Kubernetes' disruption controller would.
func (k *guardedCluster) countHealthyPods() {
	for name, b := range k.budgets {
		b.allowed = -b.Spec.MinAvailable
		for _, p := range k.pods {
			if p.Metadata.Labels[guardLabel] == name && p.Status.Phase == "Running" {
				b.allowed++
			}
		}
	}
}

// settle runs a controller and kubelet until the guards are up to date.
func (k *guardedCluster) settle(g *guards) {
	for range 3 {
		check(k.t, g.round(k.t.Context()))
		for node := range k.nodes {
			for range k.podsOn(node) {
				k.startPod(node)
			}
		}
	}
	k.countHealthyPods()
}

// startDrain cordons a node and lists its pods, as `kubectl drain` does.
func (k *guardedCluster) startDrain(node string) {
	n := &fakeNode{cordoned: true, draining: true}
	for _, p := range k.podsOn(node) {
		n.listed = append(n.listed, p.Metadata.Name)
	}
	k.nodes[node] = n
}

// evict tries to evict the pods that the drain of a node has listed, and reports whether the drain has finished.
func (k *guardedCluster) evict(node string) (finished bool) {
	n := k.nodes[node]
	if n.karpenter {
		return len(k.podsOn(node)) == 0
	}
	finished = true
	for _, name := range n.listed {
		if p := k.pods[name]; p != nil && p.Status.Phase == "Running" {
			switch b := k.budgets[p.Metadata.Labels[guardLabel]]; {
			case b == nil:
			case b.allowed > 0:
				b.allowed--
			default:
				finished = false
				continue
			}
		}
		delete(k.pods, name)
	}
	return finished
}
