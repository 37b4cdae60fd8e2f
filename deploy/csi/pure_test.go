package main

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const someUUID = "0b7e5c1a-9d3f-4e68-a2b4-5f60718293a4"

// Orchestrators and kernels store these forms, so a change would lose volumes.
func TestStoredNamesNeverChange(t *testing.T) {
	m := backendID{Node: "n1", ID: someUUID, Volume: "csi-db", Client: "csi", Token: 7}
	for got, want := range map[string]string{
		volumeName("pvc-" + someUUID):        "csi-pvc-" + someUUID,
		volumeName("my db[0]"):               "csi-my-db-0-_193ec88318f4cde248938d64",
		snapshotName("snapshot-" + someUUID): "csi-snapshot-" + someUUID,
		groupStem("groupsnapshot-"+someUUID) + groupMembers([]string{"b", "a"}): "csig-groupsnapshot-" + someUUID + ".1eb7c54d",
		snapshotID{someUUID, "csi-s", 12}.String():                              someUUID + "@csi-s@12",
		owner("n1") + " " + ownWriter("n1") + " " + nodeID("a", "n1"):           "csi-lease/n1 csi/n1 a/n1",
		m.String(): `blockrepl-csi:1:{"node":"n1","id":"` + someUUID + `","volume":"csi-db","client":"csi","token":7,"read_only":false}`,
	} {
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if got, ok := parseBackendID(m.String()); !ok || got != m {
		t.Errorf("got %+v, want %+v", got, m)
	}
}

func TestEveryNameMapsToItsOwnValidName(t *testing.T) {
	long := strings.Repeat("x", 127)
	seen := map[string]string{}
	for _, name := range []string{"a", "A", "a.", "a-", "a_", "a b", "ä", "a.partial", "list", "9", "../a", long + "1", long + "2", fit("a.", 52), long[:52], long[:53]} {
		volume, group := volumeName(name), groupStem(name)+groupMembers(nil)
		if !client.ValidName(volume+client.PartialSuffix) || !ownVolume(volume, "") || !client.ValidSnapshot(snapshotName(name)) || !client.ValidSnapshot(group) {
			t.Errorf("%q maps to %q, %q and %q", name, volume, snapshotName(name), group)
		}
		if id := (snapshotID{someUUID, group, 1 << 63}).String(); len(id) > 128 {
			t.Errorf("id %s is longer than CSI allows", id)
		}
		if other, taken := seen[volume]; taken {
			t.Errorf("%q and %q both map to %q", name, other, volume)
		}
		seen[volume] = name
	}
}

func TestPagesSurviveChanges(t *testing.T) {
	self := func(s string) string { return s }
	first, token, err := page([]string{"c", "a", "d", "b"}, self, "", 2)
	check(t, err)
	rest, end, err := page([]string{"d", "c", "e"}, self, token, 3)
	if got := strings.Join(append(first, rest...), ""); got != "abcde" || end != "" || err != nil {
		t.Errorf("got %s, token %q, %v; want abcde and no token", got, end, err)
	}
}

func TestChooseSize(t *testing.T) {
	for _, test := range []struct {
		required, limit, least, want int64
		code                         codes.Code
	}{
		{0, 0, mib, sizeDefault, codes.OK},
		{0, 100*mib + 1, mib, 100 * mib, codes.OK},
		{1e9, 0, mib, 954 * mib, codes.OK},
		{1e9, 1e9, mib, 1e9, codes.OK},
		{1, 0, sizeMinXFS, sizeMinXFS, codes.OK},
		{1e9 + 1, 1e9 + 1, mib, 0, codes.OutOfRange},
		{mib, 2 * mib, sizeMinXFS, 0, codes.OutOfRange},
		{1<<63 - 1, 0, mib, 0, codes.OutOfRange},
		{-1, 0, mib, 0, codes.InvalidArgument},
	} {
		got, err := chooseSize(&csi.CapacityRange{RequiredBytes: test.required, LimitBytes: test.limit}, test.least)
		if got != test.want || status.Code(err) != test.code {
			t.Errorf("%+v: got %d, %v", test, got, err)
		}
	}
}

func TestBadRequestsAreRefused(t *testing.T) {
	type values = map[string]string
	for want, c := range map[string]claim{
		"unknown":             {parameters: values{"encrypted": "true"}},
		"want luks or off":    {parameters: values{"encryption": "yes"}},
		"from 1 to 7":         {parameters: values{"copies": "8"}},
		"30m or 7d":           {parameters: values{"history": "1"}},
		"such as 2000":        {parameters: values{"iops": "1"}},
		"use ext4 or xfs":     {fs: "btrfs"},
		"needs Kubernetes":    {mode: many},
		"NODE_SINGLE_WRITER ": {mode: csi.VolumeCapability_AccessMode_MULTI_NODE_SINGLE_WRITER},
	} {
		c.name = "db"
		_, err := new(controller).CreateVolume(t.Context(), c.request())
		if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want InvalidArgument with %q", err, want)
		}
	}
	must(parseParameters(values{kubernetesPrefix + "pvc/name": "db", "tags": "off"}, nil))(t)
	wantCode(t, "change the encryption", errOf(parseParameters(nil, values{"encryption": "off"})), codes.InvalidArgument)
	wantCode(t, "stage without a grant", errOf(parseGrant(someUUID, nil, false)), codes.InvalidArgument)
}

func TestOptions(t *testing.T) {
	env := func(name string) string {
		return map[string]string{"BLOCKREPL_CSI_NODE": "n1", "BLOCKREPL_CSI_ENDPOINT": "unix:///env"}[name]
	}
	if o := must(parseOptions([]string{"--endpoint", "unix:///flag"}, env))(t); o.node != "n1" || o.socket != "/flag" {
		t.Errorf("got %+v, want the flag to override the environment", o)
	}
	for _, args := range []string{"--endpoint tcp://127.0.0.1:1", "--nbd 192.0.2.1:10809", "--admin nowhere", "serve"} {
		if _, err := parseOptions(strings.Fields(args), env); err == nil {
			t.Errorf("%s is accepted", args)
		}
	}
}

// fleet describes servers as "id zone rack MiB-free", with an optional "door".
func fleet(lines ...string) *clusterState {
	s := &clusterState{}
	for _, line := range lines {
		server := client.ServerStatus{Answers: true, Door: strings.HasSuffix(line, "door")}
		var zone, rack string
		fmt.Sscan(line, &server.Server, &zone, &rack, &server.FreeBytes)
		server.FreeBytes <<= 20
		server.Place = map[string]string{"zone": zone, "rack": rack}
		s.Servers = append(s.Servers, server)
	}
	return s
}

func TestMoveNearKeepsTheSpread(t *testing.T) {
	s := fleet("a north r1 9", "b south r1 9", "c west r1 9", "d south r2 5", "e south r2 8", "f south r3 9 door", "g west r2 9", "h north r2 1")
	for _, test := range []struct{ copies, witnesses, zone, rack, want string }{
		{"a b c", "", "west", "r1", "c a b"},
		{"a b c", "", "south", "r2", "e a c"},
		{"a b c", "", "south", "r3", ""},    // only a door
		{"a b c", "", "north", "r2", ""},    // no space
		{"a b", "c", "west", "r2", "g a b"}, // the witness's zone
		{"a b", "c", "west", "r1", "c a b"}, // the witness itself
		{"a", "", "west", "r2", "g"},
	} {
		plan := &client.CreateReport{SizeBytes: 2 << 20, Servers: strings.Fields(test.copies), Witnesses: strings.Fields(test.witnesses)}
		r := &csi.TopologyRequirement{Preferred: []*csi.Topology{
			topologyOf("elsewhere", map[string]string{"zone": "north"}), topologyOf("", map[string]string{"zone": test.zone, "rack": test.rack})}}
		servers, witnesses := moveNear(plan, s, &parameters{}, preferredPlace("", r))
		if got := slices.Concat(servers, witnesses); !slices.Equal(got, strings.Fields(test.want)) || servers != nil && len(servers) != len(plan.Servers) {
			t.Errorf("%+v: got %v", test, got)
		}
	}
	if reachable("here", &csi.TopologyRequirement{Requisite: []*csi.Topology{topologyOf("elsewhere", nil)}}) {
		t.Error("a volume is reachable from another cluster")
	}
}

func TestCloneStaysWithItsSourceIfTheClassAllowsIt(t *testing.T) {
	s := fleet("a north r1 9", "b south r1 9", "c south r2 9", "d west r1 9")
	s.Servers[0].Leads = 2
	s.Servers[2].Leads = 1
	source := &client.ClusterVolume{Roster: []client.MemberStatus{{Server: "a"}, {Server: "b"}, {Server: "c"}}}
	for _, test := range []struct {
		p          parameters
		zone, want string
	}{
		{want: "b c a"},
		{zone: "north", want: "a b c"},
		{zone: "west"},
		{p: parameters{copies: 2}},
		{p: parameters{settings: client.SetRequest{Apart: new("zone")}}},
		{p: parameters{settings: client.SetRequest{Tags: &[]string{"tape"}}}},
	} {
		var place map[string]string
		if test.zone != "" {
			place = map[string]string{topologyPrefix + "zone": test.zone}
		}
		if got, _ := cloneMembers(source, s, &test.p, place); strings.Join(got, " ") != test.want {
			t.Errorf("%+v: got %v", test, got)
		}
	}
}

// Kubernetes schedules no pod with a new claim while the capacity is 0.
func TestCapacityRemainsWhileAMajorityRuns(t *testing.T) {
	s := fleet("a north r1 100", "b north r2 20", "c south r1 10")
	for _, down := range []struct{ server, want int64 }{{2, 19 << 20}, {1, 0}} {
		s.Servers[down.server].Answers = false
		if _, largest := capacity(s.Servers, &parameters{}); largest != down.want {
			t.Errorf("%+v: got %d", down, largest)
		}
	}
}

func TestCapacityGoesByTheDisksThatSuitTheClass(t *testing.T) {
	s := fleet("a north r1 900")
	s.Servers[0].Disks = []client.DiskStatus{
		{Name: "fast", Tags: []string{"ssd"}, State: client.DiskOK, Overcommit: 1, LargestBytes: 30, DiskSpace: client.DiskSpace{SizeBytes: 100, FreeBytes: 90, PromisedBytes: 70}},
		{Name: "slow", State: client.DiskOK, LargestBytes: 500, DiskSpace: client.DiskSpace{SizeBytes: 500, FreeBytes: 500}},
	}
	p := must(parseParameters(map[string]string{"tags": "ssd"}, nil))(t)
	if total, largest := capacity(s.Servers, &p); total != 30 || largest != 30 {
		t.Errorf("got %d and %d, want what the limit of the fast disk leaves", total, largest)
	}
	wantCode(t, "pass the limit", rpcError(&client.CommandError{Code: client.CodeRefused, Overcommitted: true}, codes.Unavailable), codes.ResourceExhausted)
}

func TestCapacity(t *testing.T) {
	s := fleet("a north r1 100", "b north r2 20", "c south r1 10", "d south r1 30", "e west r1 500 door")
	for _, test := range []struct {
		parameters     map[string]string
		total, largest int64
	}{
		{map[string]string{"copies": "1"}, 160, 99},
		{map[string]string{"copies": "2"}, 60, 29},
		{nil, 30, 19},
		{map[string]string{"copies": "2", "apart": "zone"}, 0, 0}, // the witness needs a third zone,
		{map[string]string{"apart": "zone"}, 0, 0},
		{map[string]string{"tags": "ssd"}, 0, 0},
	} {
		p := must(parseParameters(test.parameters, nil))(t)
		if total, largest := capacity(s.Servers, &p); total != test.total<<20 || largest != test.largest<<20 {
			t.Errorf("%+v: got %d and %d", test, total, largest)
		}
	}
}

// The servers withdraw a volume whose creator has gone, so its id must not be handed out.
func TestNodeOffersFewerVolumesThanItsServerHasConnections(t *testing.T) {
	for connections, want := range map[int]int64{0: 0, 1: 1, 64: 56, 4096: 4080, 100000: devicesMax} {
		if got := volumesFor(connections); got != want {
			t.Errorf("%d connections: got %d volumes, want %d", connections, got, want)
		}
	}
}

func TestUnfinishedVolumeIsNotReturned(t *testing.T) {
	s := &clusterState{}
	s.ClusterVolumes = []client.ClusterVolume{{Name: "db", UUID: someUUID, SizeBytes: mib, Master: "a", State: client.StateSuspended}}
	wantCode(t, "an unfinished volume", errOf(workingVolume(s, "db")), codes.Unavailable)
}

func TestJobOutlastsItsCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		js, started := newJobs(t.Context(), slog.New(slog.DiscardHandler)), 0
		call := func(c claim) error {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			return errOf(js.run(ctx, c.request(), func(ctx context.Context, progress func(int64)) (*csi.Volume, error) {
				started++
				progress(40)
				time.Sleep(time.Hour)
				return nil, status.Errorf(codes.NotFound, "failed with %v", ctx.Err())
			}))
		}
		c := claim{name: "db", snapshot: "s"}
		for range 3 {
			if err := call(c); status.Code(err) != codes.Aborted || !strings.Contains(err.Error(), "40%") {
				t.Fatalf("got %v, want Aborted with the progress", err)
			}
		}
		wantCode(t, "other arguments", call(claim{name: "db"}), codes.Aborted)
		wantCode(t, "delete the source", (&controller{jobs: js}).deleteSnapshots(t.Context(), "s"), codes.FailedPrecondition)
		js.wait()
		if err := call(c); started != 1 || !strings.Contains(err.Error(), "failed with <nil>") {
			t.Errorf("got %v after %d starts, want the error of the only job", err, started)
		}
	})
}

// The servers would drop the oldest snapshot to free some space.
func TestSnapshotBeyondTheLimitIsRefused(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"bookmarks":[%s{"name":"last"}]}`, strings.Repeat(`{"name":"s"},`, snapshotsMax-1))
	}))
	defer server.Close()
	c, v := cluster{client.New(client.Addr(server.Listener.Addr().String()))}, &client.ClusterVolume{Name: "db"}
	wantCode(t, "one more", errOf(c.ensureSnapshot(t.Context(), v, client.SnapshotRequest{Name: "new"})), codes.ResourceExhausted)
	must(c.ensureSnapshot(t.Context(), v, client.SnapshotRequest{Name: "last"}))(t)
}

func TestLostSnapshotIsNeitherReadyNorRestored(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"bookmarks":[{"name":"csi-kept","seq":1,"servers":["a"]},{"name":"csi-lost","seq":2,"servers":[],"lost":true}]}`)
	}))
	defer server.Close()
	c := creation{cluster: cluster{client.New(client.Addr(server.Listener.Addr().String()))}}
	s := &clusterState{ClusterStatus: client.ClusterStatus{ClusterVolumes: []client.ClusterVolume{{Name: "db", UUID: someUUID}}}}
	list := must(c.snapshots(t.Context(), s, someUUID, ""))(t)
	if len(list) != 2 || !list[0].GetReadyToUse() || list[1].GetReadyToUse() || groupOf("g", list).GetReadyToUse() {
		t.Fatalf("the snapshots are %v", list)
	}
	c.request = &csi.CreateVolumeRequest{VolumeContentSource: &csi.VolumeContentSource{Type: &csi.VolumeContentSource_Snapshot{
		Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: list[1].GetSnapshotId()}}}}
	_, _, err := c.sourceSnapshot(t.Context(), s)
	wantCode(t, "restore", err, codes.NotFound)
}
