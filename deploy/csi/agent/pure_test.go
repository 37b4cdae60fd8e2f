package main

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

func TestEveryNodeNameGivesAnIDAndAPlaceOfItsOwn(t *testing.T) {
	r, hosts := registry{}, map[string]bool{}
	long := strings.Repeat("x", 60)
	for i, name := range []string{"worker1", "worker-10", "ip-10-0-1-23.ec2.internal", "ip-10-0-1-23.example.org", "10.0.0.1", "a.b", long + "1", long + "2"} {
		n := new(node)
		n.Metadata.Name, n.Metadata.Labels = name, map[string]string{zoneLabel: long}
		id, host := r.idFor(name, ""), n.place()["host"]
		if err := placement.CheckPlace(n.place()); err != nil || !validID(id) || r[id].Node != "" || hosts[host] {
			t.Errorf("node %s gets the id %q and the place %v (%v)", name, id, n.place(), err)
		}
		r.register(id, entry{Node: name, Addr: fmt.Sprint("10.0.0.1:", i+1)})
		if hosts[host] = true; r.idFor(name, "") != id {
			t.Errorf("node %s does not keep its id %s", name, id)
		}
	}
	if r["worker1"].Node != "worker1" {
		t.Error("a short name is not its own id")
	}
}

func TestWorkersHoldCopiesUnlessLabelsSelect(t *testing.T) {
	ssd := map[string]string{"disk": "ssd"}
	for _, c := range []struct {
		labels, selected map[string]string
		taint            kubeapi.Taint
		want             bool
	}{
		{want: true},
		{labels: map[string]string{"node-role.kubernetes.io/control-plane": "true"}, want: true}, // as in k3s
		{taint: kubeapi.Taint{Key: "node-role.kubernetes.io/control-plane", Effect: "NoSchedule"}},
		{taint: kubeapi.Taint{Key: "node.kubernetes.io/unschedulable", Effect: "NoSchedule"}, want: true}, // cordoned
		{labels: ssd, selected: ssd, taint: kubeapi.Taint{Key: "node-role.kubernetes.io/control-plane", Effect: "NoSchedule"}, want: true},
		{selected: ssd},
		{selected: map[string]string{"storage": ""}},
	} {
		n := new(node)
		n.Metadata.Labels, n.Spec.Taints = c.labels, []kubeapi.Taint{c.taint}
		if n.stores(c.selected) != c.want {
			t.Errorf("%+v: got %t", c, !c.want)
		}
	}
}

func TestRegistryForgetsTheOldestRetiredIDsAndSkipsDamage(t *testing.T) {
	data := map[string]string{"alive": `{"node":"n","addr":"10.0.0.1:1"}`, "README": "text", "bad": `{"node":"m","addr":"nowhere"}`}
	for i := range retiredMax {
		data[fmt.Sprint("r", i)] = fmt.Sprintf(`{"node":"n%d","retired":%q}`, i, time.Unix(int64(i+1), 0).UTC().Format(time.RFC3339))
	}
	r := parseRegistry(data)
	r.markRetired([]string{"alive", "unknown"}, time.Unix(1e9, 0))
	changes := r.changesTo(data)
	if gone, ok := changes["r0"]; len(changes) != 2 || !ok || gone != nil || changes["alive"] != `{"node":"n","retired":"2001-09-09T01:46:40Z"}` {
		t.Errorf("the changes are %v", changes)
	}
}

// statusOf describes a volume as server a sees it. Each word is a member: + in sync, - out of sync, w a witness, and
// then ? if its server is down.
func statusOf(state client.VolumeState, members string) *client.ClusterStatus {
	s := &client.ClusterStatus{Status: client.Status{Server: "a"}, ClusterVolumes: []client.ClusterVolume{{Name: "data", State: state, Master: "b"}}}
	for word := range strings.FieldsSeq(members) {
		m := client.MemberStatus{Server: word[:1], Role: client.RoleCopy, InSync: word[1] == '+'}
		if word[1] == 'w' {
			m.Role = client.RoleWitness
		}
		s.ClusterVolumes[0].Roster = append(s.ClusterVolumes[0].Roster, m)
		s.Servers = append(s.Servers, client.ServerStatus{Server: m.Server, Answers: !strings.HasSuffix(word, "?")})
	}
	return s
}

func TestRolloutJudgesAServerByItsOwnVolumes(t *testing.T) {
	for _, c := range []struct {
		state       client.VolumeState
		members     string
		ready, stop bool
	}{
		{client.StateHealthy, "a+ b+ c+", true, true},
		{client.StateDegraded, "a+ b+ c-", true, false},
		{client.StateDegraded, "a+ b+ c+", true, false}, // damaged blocks, which this copy may have to repair
		{client.StateDegraded, "a- b+ c+", false, true},
		{client.StateDegraded, "a- b+ c-?", false, false}, // its vote is needed
		{client.StateDegraded, "aw b+ c-?", true, false},
		{client.StateDegraded, "a+ b+ cw?", true, false},
		{client.StateDegraded, "b+ c+ d-?", true, true},
		{client.StateSuspended, "a+ b+? c+?", false, false},
	} {
		s := statusOf(c.state, c.members)
		if ready, stop := caughtUp(s), mayStop(s); (ready == nil) != c.ready || (stop == nil) != c.stop {
			t.Errorf("%+v: caught up: %v; may stop: %v", c, ready, stop)
		}
	}
}

func TestSavedStateOfVersion1GivesTheConfiguration(t *testing.T) {
	o := must(parseOptions([]string{"--node", "worker1", "--address", "fd00::1", "--settings", "balance = \"auto\"\n[archive]\nurl = \"s3://backups\""}))(t)
	s := must(loadState("testdata/state-1.json"))(t)
	if got := must(configuration(&o, addresses{o.address, o.address}, &s))(t); !bytes.Equal(got, must(os.ReadFile("testdata/state-1.toml"))(t)) {
		t.Errorf("the configuration is\n%s", got)
	}
}

func TestWrongOptionsNameTheirCause(t *testing.T) {
	for option, want := range map[string]string{
		`--settings=data = "/srv"`: `remove the key "data"`,
		"--settings=balance auto":  "servers.settings",
		"--storage-nodes=ssd":      "want KEY=VALUE",
		"--port=70000":             "want 1 to 65535",
		"--network=10.9.0.1":       "-network",
		"--node=":                  "are required",
	} {
		if _, err := parseOptions([]string{"--node=a", "--address=10.0.0.1", option}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", option, err, want)
		}
	}
}

func TestChartHasTheAlerts(t *testing.T) {
	if !bytes.Equal(must(os.ReadFile("../chart/files/alerts.yaml"))(t), must(os.ReadFile("../../grafana/alerts.yaml"))(t)) {
		t.Error("the chart's copy of the alerts is outdated: make chart WRITE=write")
	}
}

func TestServerIsNotEmptyWhileItIsAMemberOrCutOff(t *testing.T) {
	for members, empty := range map[string]bool{"b+ c+ d+": true, "aw b+ c+": false, "b+ c+? d+?": false} {
		s := statusOf(client.StateHealthy, members)
		s.Servers = append(s.Servers, client.ServerStatus{Server: "a", Answers: true, Draining: true})
		if err := holdsNothing(s); (err == nil) != empty {
			t.Errorf("%s: %v", members, err)
		}
	}
}
