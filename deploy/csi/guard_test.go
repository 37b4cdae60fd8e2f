package main

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

func TestGuardHoldsANodeThatAVolumeNeeds(t *testing.T) {
	// In members, a capital is a copy in sync, w a witness, and any other letter a copy that is behind. Each of the nodes
	// a, b, c and w has its early guard, unless the test names it as bare or late. In want, a capital is a late guard.
	for _, c := range []struct{ name, members, down, leaving, bare, late, pending, released, deleted, want string }{
		{name: "nodes with a part are guarded", members: "ABC", bare: "abc", want: "abc"},
		{name: "a healthy volume lets one go", members: "ABC", leaving: "b", want: "ac"},
		{name: "two go one after the other", members: "ABC", leaving: "bc", want: "ac"},
		{name: "one that is released stays first", members: "ABC", leaving: "ac", bare: "c", want: "ab"},
		{name: "a late guard may follow a finished drain", members: "ABC", leaving: "ac", late: "c", want: "ab"},
		{name: "a released node is needed again", members: "ABC", down: "a", leaving: "c", bare: "c", want: "Cab"},
		{name: "an uncordoned node gets an early guard", members: "ABC", late: "c", want: "abc"},
		{name: "the last copy in sync", members: "Abc", leaving: "a", want: "abc"},
		{name: "a copy that is behind", members: "ABc", leaving: "c", want: "ab"},
		{name: "the only copy", members: "A", leaving: "a", want: "a"},
		{name: "the majority", members: "ABC", down: "a", leaving: "b", want: "abc"},
		{name: "a witness in the majority", members: "ABw", down: "a", leaving: "w", want: "abw"},
		{name: "two copies and a witness", members: "ABw", leaving: "a", want: "bw"},
		{name: "two copies alone", members: "AB", leaving: "ab", want: "b"},
		{name: "a pending guard may be evicted", members: "ABC", leaving: "ac", pending: "c", want: "ab"},
		{name: "the other controller has released one", members: "ABC", leaving: "ac", released: "c", want: "ab"},
		{name: "an uncordon ends a release", members: "ABC", leaving: "a", released: "c", want: "bc"},
		{name: "a drained node is deleted", members: "ABC", leaving: "a", released: "c", deleted: "c", want: "ab"},
		{name: "a node is deleted without a drain", members: "ABC", leaving: "a", deleted: "c", want: "ab"},
		{name: "a dead node", members: "ABC", down: "a", leaving: "a", want: "bc"},
		{name: "a dead node and an unreachable volume", down: "a", leaving: "ab", want: "a"},
	} {
		s, v := new(clusterState), client.ClusterVolume{Name: "v", State: client.StateUnreachable}
		for id := range strings.SplitSeq(c.members, "") {
			m := client.MemberStatus{Server: strings.ToLower(id), Role: client.RoleCopy, Votes: true, InSync: id == strings.ToUpper(id)}
			if id == "w" {
				m.Role = client.RoleWitness
			}
			v.State, v.Roster = client.StateDegraded, append(v.Roster, m)
		}
		s.ClusterVolumes = []client.ClusterVolume{v}
		var hosts []host
		ledger := map[string]string{}
		for id := range strings.SplitSeq("wcba", "") {
			s.Servers = append(s.Servers, client.ServerStatus{Server: id, Answers: !strings.Contains(c.down, id)})
			h := host{node: id, server: id, leaving: strings.Contains(c.leaving, id), running: !strings.Contains(c.pending, id)}
			if strings.Contains(c.late, id) {
				h.guard = h.lateGuard()
			} else if !strings.Contains(c.bare, id) {
				h.guard = h.earlyGuard()
			}
			if ledger[id] = serverKept; strings.Contains(c.released, id) {
				ledger[id] = serverReleased
			}
			if !strings.Contains(c.deleted, id) {
				hosts = append(hosts, h)
			}
		}
		var got []string
		for name, h := range planGuards(s, hosts, ledger).wanted {
			got = append(got, map[string]string{h.earlyGuard(): h.node, h.lateGuard(): strings.ToUpper(h.node)}[name])
		}
		if slices.Sort(got); strings.Join(got, "") != c.want {
			t.Errorf("%s: got guards on %v, want %s", c.name, got, c.want)
		}
	}
}

func TestLedgerForgetsOnlyRetiredServers(t *testing.T) {
	s := new(clusterState)
	s.Servers = []client.ServerStatus{{Server: "new"}, {Server: "back"}, {Server: "deleted"}, {Server: "door", Door: true}}
	hosts := []host{{server: "new"}, {server: "back"}, {server: "door"}}
	got := planGuards(s, hosts, map[string]string{"back": serverReleased, "deleted": serverReleased, "retired": serverKept}).ledger
	if want := (object{"new": serverKept, "back": serverKept, "retired": nil}); !maps.Equal(got, want) {
		t.Errorf("got the changes %v, want %v", got, want)
	}
}

// The nodes a and c are cordoned. The other controller, which has seen only c so, releases it during this one's round.
func TestTwoControllersReleaseOneNode(t *testing.T) {
	r := startRig(t, "abc", patience)
	must(r.admin.Create(t.Context(), "data", client.CreateRequest{SizeBytes: 8 * mib}))(t)
	r.awaitHealthy()
	var nodes, pods []object
	guardOf := map[string]string{}
	for id := range strings.SplitSeq("abc", "") {
		guardOf[id] = (&host{node: id}).earlyGuard()
		nodes = append(nodes, object{"metadata": object{"name": id, "annotations": object{nodeIDs: fmt.Sprintf(`{%q: "%s/%[2]s"}`, driverName, id)}}, "spec": object{"unschedulable": id != "b"}})
		pods = append(pods, object{"metadata": object{"name": guardOf[id], "creationTimestamp": time.Now().Add(-2 * guardStart)}, "spec": object{"nodeName": id},
			"status": object{"phase": map[bool]string{false: "Running", true: "Pending"}[id == "b"]}})
	}
	changes, ledger := make(chan string, 8), object{}
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		var event struct {
			InvolvedObject reference
			Message        string
		}
		answer, last := object{"data": ledger}, path.Base(q.URL.Path)
		switch {
		case q.Method == http.MethodPatch && len(ledger) == 0:
			ledger["c"] = serverReleased
			w.WriteHeader(http.StatusConflict)
		case q.Method == http.MethodDelete:
			changes <- "delete " + last
		case last == "events" && json.NewDecoder(q.Body).Decode(&event) == nil:
			changes <- event.InvolvedObject.Name + ": " + strings.Split(event.Message, ";")[0]
		case last == "nodes" || last == "pods":
			answer = object{"items": map[string][]object{"nodes": nodes, "pods": pods}[last]}
		}
		_ = json.NewEncoder(w).Encode(answer) // the round fails then
	}))
	g := &guards{cluster: cluster{r.admin}, api: &kubeapi.Client{Base: api.URL, TokenFile: os.DevNull, HTTP: api.Client()}, log: slog.New(slog.DiscardHandler)}
	err := g.round(t.Context())
	api.Close()
	check(t, err)
	close(changes)
	var got []string
	for change := range changes {
		got = append(got, change)
	}
	want := []string{"a: the drain waits: volume data would lose its majority", "b: a drain would not wait, because its guard has not started", "delete " + guardOf["c"]}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
