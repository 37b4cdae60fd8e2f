package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/porttest"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
)

// These tests cover what an administrator reads in events, probes and `blockrepl status`.

func wantText(got, want string) error {
	if !strings.Contains(got, want) {
		return fmt.Errorf("got %q, want %q in it", got, want)
	}
	return nil
}

// conditionOf decodes a VolumeCondition with generated code. A ProbeResponse has a message in field 1, so the
// condition is moved there; a BoolValue has a bool in field 1, and leaves the text unknown.
func conditionOf(t *testing.T, m proto.Message) (abnormal bool, text string) {
	t.Helper()
	field := slices.Clone(m.ProtoReflect().GetUnknown())
	if len(field) == 0 || field[0] != 2<<3|2 {
		t.Fatalf("%v has no message in field 2", m)
	}
	field[0] = 1<<3 | 2
	var probe csi.ProbeResponse
	var info csi.GetPluginInfoResponse // has a string in field 2
	check(t, proto.Unmarshal(field, &probe))
	check(t, proto.Unmarshal(probe.Ready.ProtoReflect().GetUnknown(), &info))
	return probe.Ready.Value, info.VendorVersion
}

func claimOf(name string, more ...string) map[string]string {
	parameters := map[string]string{claimNamespaceKey: "shop", claimNameKey: name}
	for pair := range slices.Chunk(more, 2) {
		parameters[pair[0]] = pair[1]
	}
	return parameters
}

func TestLaterAddressIsNotTriedOnceAnEarlierHasAnswered(t *testing.T) {
	dir := must(os.MkdirTemp("", "csi"))(t) // short, for unix sockets
	defer os.RemoveAll(dir)
	listen := func(name string) net.Listener {
		ln := must(net.Listen("unix", filepath.Join(dir, name)))(t)
		t.Cleanup(func() { ln.Close() })
		go http.Serve(ln, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Connection", "close") }))
		return ln
	}
	c := cluster{admin: newAdmin(must(parseAddrs("unix:" + dir + "/first,unix:" + dir + "/second"))(t))}
	listen("second")
	check(t, c.ping(t.Context()))
	first := listen("first")
	check(t, c.ping(t.Context()))
	if first.Close(); c.ping(t.Context()) == nil {
		t.Error("the second address is used after the first")
	}
	o := must(parseOptions([]string{"--endpoint", "unix:///x"}, func(string) string { return "" }))(t)
	if want := []client.Addr{"unix:/run/blockrepl/admin.sock", "127.0.0.1:10811"}; !slices.Equal(o.admin, want) {
		t.Errorf("the default is %v, want %v", o.admin, want)
	}
}

func TestAdviceWithAFlagIsDropped(t *testing.T) {
	full := &client.CommandError{Text: "a is full; add --force; b is full; add --force", FlagAdvice: "add --force", Next: "start c"}
	for want, err := range map[string]error{
		"clone: a is full; b is full; start c; it is kept": fmt.Errorf("clone: %w; it is kept", full),
		"a is silent; lvs --binary has failed":             &client.CommandError{Text: "a is silent; lvs --binary has failed"},
		"it is held":                                       &term.Failure{Err: errors.New("it is held"), Next: "unmount it; then add --takeover"},
		"it is busy; unmount csi-a--b":                     &term.Failure{Err: errors.New("it is busy"), Next: "unmount csi-a--b"},
	} {
		if got := errorText(err); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestOriginIgnoresSpellingAndNeverChanges(t *testing.T) {
	origin := func(parameters map[string]string) string {
		return originOf(must(parseParameters(parameters, nil))(t), nil)
	}
	want := digest(`{"copies":2,"heal_after_seconds":3600,"history_seconds":86400,"tags":["fast","ssd"]}`, digestLength)
	if got := origin(claimOf("db", "copies", "2", "history", "24h", "tags", "ssd, fast", "apart", "off", encryptionKey, "off")); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	long := strings.Repeat("n", 252)
	if a, b := claimLabel(claimOf(long+"a")), claimLabel(claimOf(long+"b")); a == b || len(a) != 128 {
		t.Errorf("long claims get the labels %s and %s", a, b)
	}
}

func TestClassGivesEveryOptionToVolumesAndClones(t *testing.T) {
	t.Parallel()
	r := startRig(t, "abc", time.Minute)
	d := r.startController("c")
	class := claimOf("db", "servers", "b, a", "witnesses", "c", "on_degraded", "Continue", "healAfter", "1d12h", "follow", "copy", "keep", "1g", "history", "7D",
		"snapshots", "hourly:24, daily:7", "scrub_every", "1w", "iops", "2k", "bandwidth", "OFF", "backup", "off", "label", "mine")
	const want = "on_degraded continue, keep 1GiB, history 7d, snapshots hourly:24,daily:7, group off, scrub_every 7d, follow copy, iops 2000, bandwidth off, " +
		"heal_after 36h, tags off, apart off, backup no, label mine, shared no"
	db := d.create(claim{name: "db", parameters: class})
	d.create(claim{name: "copy", parameters: class, snapshot: d.snapshot(db, "monday")})
	for _, name := range []string{"db", "copy"} {
		if st := r.status(name); option.OfStatus(st).String() != want || !slices.Equal(st.InSync, []string{"a", "b"}) {
			t.Errorf("%s is on %v with %v, want a and b with %s", name, st.InSync, option.OfStatus(st), want)
		}
	}
}

func TestKnownNameWithOtherParametersAlreadyExists(t *testing.T) {
	t.Parallel()
	r := startRig(t, "abc", time.Minute)
	d := r.startController("c")
	db := d.create(claim{name: "db", parameters: claimOf("db", "copies", "2")})
	snapshot := d.snapshot(db, "monday")
	await(t, "the origin is stored", func() error { // a loaded host may have left that to the next attempt
		d.create(*db)
		return wantText(r.status("db").Label, "shop/db")
	})
	for key, value := range map[string]string{"copies": "3", "tags": "ssd", "apart": "zone", "history": "1h", "heal_after": "off", "bookmarks": "daily:7", encryptionKey: luks} {
		other := claim{name: "db", parameters: maps.Clone(db.parameters)}
		other.parameters[key] = value
		q := other.request()
		q.CapacityRange.RequiredBytes = mib
		wantCode(t, key, errOf(d.CreateVolume(d.ctx(), q)), codes.AlreadyExists)
	}
	wantCode(t, "a source", errOf(d.CreateVolume(d.ctx(), (&claim{name: "db", parameters: db.parameters, snapshot: snapshot}).request())), codes.AlreadyExists)
	if again := d.create(*db); again.VolumeId != db.VolumeId || r.status("db").Placement.Apart != "" {
		t.Errorf("got %v after %v, with %+v", again.Volume, db.Volume, r.status("db").Placement)
	}
	if d.create(claim{name: "copy", snapshot: snapshot}); r.status("copy").Label != "" {
		t.Errorf("a clone has inherited the label %q", r.status("copy").Label)
	}

	t.Log("a volume of an earlier driver")
	made := must(r.admin.Create(t.Context(), volumeName("old"), client.CreateRequest{SizeBytes: 16 * mib}))(t)
	wantCode(t, "fewer copies", errOf(d.CreateVolume(d.ctx(), (&claim{name: "old", parameters: db.parameters}).request())), codes.AlreadyExists)
	await(t, "attaching has labelled it", func() error {
		must(d.ControllerPublishVolume(d.ctx(), &csi.ControllerPublishVolumeRequest{VolumeId: made.UUID, NodeId: "a/one",
			VolumeCapability: db.capability(), VolumeContext: db.VolumeContext}))(t)
		return wantText(r.status("old").Label, "shop/db")
	})
	await(t, "a change has labelled it", func() error {
		must(d.ControllerModifyVolume(d.ctx(), &csi.ControllerModifyVolumeRequest{VolumeId: made.UUID, MutableParameters: claimOf("old")}))(t)
		return wantText(r.status("old").Label, "shop/old")
	})
}

func TestAbsentServersShowInHealthCodesAndProbes(t *testing.T) {
	t.Parallel()
	r := startRig(t, "abc", 5*time.Second)
	probes := porttest.Reserve(t)
	d := r.startController("c", "--volume-condition", "--probes", probes)
	probe := func(path string, want int) {
		t.Helper()
		await(t, "the probe answers", func() error {
			resp, err := http.Get("http://" + probes + path)
			if err != nil {
				return err
			}
			resp.Body.Close()
			return wantText(resp.Status, fmt.Sprint(want))
		})
	}
	db := d.create(claim{name: "db"})
	condition := func(wantAbnormal bool, want string) {
		t.Helper()
		await(t, "the condition says "+want, func() error {
			abnormal, text := conditionOf(t, must(d.ListVolumes(d.ctx(), &csi.ListVolumesRequest{}))(t).Entries[0].Status)
			if err := wantText(text, want); err != nil || abnormal == wantAbnormal {
				return err
			}
			return fmt.Errorf("abnormal is %t", abnormal)
		})
	}
	unavailable := func(what string, err error) {
		t.Helper()
		if wantCode(t, what, err, codes.Unavailable); strings.Contains(err.Error(), " --") {
			t.Errorf("%s advises a flag: %v", what, err)
		}
	}
	create := func() error { return errOf(d.CreateVolume(d.ctx(), (&claim{name: "new"}).request())) }
	condition(false, "healthy")
	probe("/readyz", http.StatusOK)

	r.servers["a"].kill()
	condition(true, "is degraded")
	if list := must(d.ControllerListVolumeHealth(d.ctx(), &csi.ControllerListVolumeHealthRequest{}))(t).Entries; len(list) != 1 || list[0].VolumeId != db.VolumeId {
		t.Errorf("got %v", list)
	}
	r.servers["b"].kill()
	unavailable("create without a majority", create())
	unavailable("delete without a majority", d.delete(db))

	r.servers["c"].kill()
	unavailable("create without the node's server", create())
	probe("/readyz", http.StatusServiceUnavailable)
	probe("/healthz", http.StatusOK)
	r.servers["c"].start()
	probe("/readyz", http.StatusOK)
}

func TestNodeRegistersOnceItsServerHasStarted(t *testing.T) {
	dir := must(os.MkdirTemp("", "csi"))(t) // short, for unix sockets
	defer os.RemoveAll(dir)
	ln := must(net.Listen("unix", dir+"/admin"))(t)
	defer ln.Close()
	go func() {
		if c, err := ln.Accept(); err == nil { // the first request fails
			c.Close()
		}
		http.Serve(ln, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"server":"a"}`) }))
	}()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	n := &node{name: "one", cluster: cluster{admin: client.New(client.Addr("unix:" + dir + "/admin"))}}
	if got := must(n.NodeGetInfo(ctx, nil))(t).NodeId; got != "a/one" {
		t.Errorf("got %s", got)
	}
}

// Bug: the reasons were split again after they were joined, so a later one was taken for advice and dropped.
func TestStateNamesEveryFinding(t *testing.T) {
	v := client.ClusterVolume{Name: "db", State: client.StateDegraded}
	finding.SetVolume(&v, finding.List{{Text: "a is silent"}, {Text: "lvs --binary has failed"}})
	if got, want := stateText(&v), "volume db is degraded: a is silent; lvs --binary has failed; see `blockrepl status db`"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Bug: the advice was joined to the error and split again, so a step was shown without the one that must precede it.
func TestAdviceOfAnErrorIsShownWholeOrNotAtAll(t *testing.T) {
	for next, want := range map[string]string{
		"":              "resize: writes wait",
		"start b; or c": "resize: writes wait; start b; or c",
		"save it with --at; to accept the loss: remove it": "resize: writes wait",
	} {
		if got := errorText(fmt.Errorf("resize: %w", &client.CommandError{Text: "writes wait", Next: next})); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
