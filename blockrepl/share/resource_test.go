package share_test

import (
	"encoding/json"
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

var (
	files = client.ShareSettings{Kind: client.ShareNFS, Address: netip.MustParsePrefix("10.0.0.200/24"), Allow: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24")}}
	plain = client.ShareFlags{}
)

// withVolume runs f in a cluster of three servers, of which a and b have the volume v.
func withVolume(t *testing.T, f func(*testing.T, *servertest.Cluster, *servertest.Gateways)) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		c.Must(c.Operator(2).Create(t.Context(), "v", client.CreateRequest{SizeBytes: 16 << 20, Servers: []string{"a", "b"}}))
		f(t, c, c.FakeGateways())
	})
}

func TestShareIsAResource(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, g *servertest.Gateways) {
		ctx, a := t.Context(), c.Operator(2)
		c.Must(a.PutShare(ctx, "v", files, client.ShareFlags{DryRun: true}))
		c.WantCause(client.CauseNotFound)(a.GetShare(ctx, "v"))
		c.WantCause(client.CauseNotFound)(a.PatchShare(ctx, "v", files, plain))
		g.Clients = []netip.Addr{netip.MustParseAddr("10.0.0.7")}
		c.Must(a.PutShare(ctx, "v", files, plain))
		c.WantCause(client.CauseExists)(a.PutShare(ctx, "v", files, plain))
		c.WantCause(client.CauseExists)(a.PutShare(ctx, "v", client.ShareSettings{Kind: client.ShareNFS, Port: client.AnySharePort}, plain))
		c.WantCause(client.CauseInUse)(a.PutShare(ctx, c.Volume.Name, files, plain))
		for _, bad := range []client.ShareSettings{
			{Volume: "w"}, {Kind: client.ShareISCSI}, {Address: netip.MustParsePrefix("10.0.0.201/24")}, {Port: client.AnySharePort},
			{FileSystem: "xfs"}, {Encrypted: new(true)}, {BlockSize: 512}, {Serial: "1"}, {Target: "t"}, {Allow: []netip.Prefix{}}, {LeaseSeconds: new(5)},
		} {
			c.WantCause(client.CauseInvalid)(a.PatchShare(ctx, "v", bad, plain))
		}

		c.Must(a.PatchShare(ctx, "v", client.ShareSettings{FileSystem: "ext4", RootSquash: new(true), LeaseSeconds: new(30)}, plain))
		c.Must(a.PatchShare(ctx, "v", client.ShareSettings{RootSquash: new(false)}, client.ShareFlags{DryRun: true}))
		read, _ := servertest.Ask[json.RawMessage](t, c.Servers[1], http.MethodGet, "/v1/volumes/v/share", "")
		got, status := servertest.Ask[client.ShareReport](t, c.Servers[1], http.MethodPatch, "/v1/volumes/v/share", string(read))
		if !got.Already || !got.RootSquash || got.LeaseSeconds != 30 || !slices.Equal(got.Allow, files.Allow) {
			t.Errorf("writing back %s gives %d %+v", read, status, got)
		}

		c.WantCause(client.CauseInUse)(a.DeleteShare(ctx, "v", client.RemoveShareRequest{}))
		c.Must(a.DeleteShare(ctx, "v", client.RemoveShareRequest{Disconnect: true, DryRun: true}))
		c.Must(a.DeleteShare(ctx, "v", client.RemoveShareRequest{Disconnect: true}))
		c.WantCause(client.CauseNotFound)(a.DeleteShare(ctx, "v", client.RemoveShareRequest{}))
	})
}

func TestEveryFieldOfAShareCanBeWrittenBack(t *testing.T) {
	for _, field := range reflect.VisibleFields(reflect.TypeFor[client.ShareReport]()) {
		if _, ok := reflect.TypeFor[client.ShareSettings]().FieldByName(field.Name); !ok && !field.Anonymous {
			t.Errorf("ShareSettings lacks %s", field.Name)
		}
	}
}

func TestResourceGivesAnOperatorNoFurtherRights(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, _ *servertest.Gateways) {
		a := c.Operator(2)
		c.Must(a.CreateProject(t.Context(), "shop", client.ProjectRequest{Patterns: []string{"v"}}))
		ann := access.With(t.Context(), access.Identity{Kind: access.Certificate, Name: "ann", Role: access.Operator, Projects: []string{"shop"}})
		forbidden := c.WantCause(client.CauseForbidden)
		forbidden(a.PutShare(ann, "v", files, plain))
		c.Must(a.PutShare(ann, "v", client.ShareSettings{Kind: client.ShareNFS, Port: client.AnySharePort}, plain))
		c.Must(a.PatchShare(ann, "v", client.ShareSettings{Port: client.AnySharePort, Allow: files.Allow}, plain))
		forbidden(a.PatchShare(ann, "v", client.ShareSettings{}, client.ShareFlags{NoMajority: true}))
		forbidden(a.DeleteShare(ann, "v", client.RemoveShareRequest{Disconnect: true}))
	})
}

// Bug: a move, and the commands without a majority, answered 404 for a share that the server had missed.
func TestServerInAMinorityDeniesNoShare(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, _ *servertest.Gateways) {
		ctx := t.Context()
		c.Kill(2)
		made, err := c.Operator(0).PutShare(ctx, "v", files, plain)
		c.Must(nil, err)
		c.Kill(1)
		unavailable := c.WantCause(client.CauseUnavailable)
		unavailable(c.Operator(0).GetShare(ctx, "v"))
		c.Kill(0)
		c.Start(2)
		for _, alone := range []*client.Client{c.Operator(2), c.Operator(2).ByID(made.VolumeID)} {
			unavailable(alone.Share(ctx, "v"))
			unavailable(alone.MoveShare(ctx, "v", client.MoveShareRequest{}))
			unavailable(alone.SetShare(ctx, "v", client.SetShareRequest{NoMajority: true}))
			unavailable(alone.DeleteShare(ctx, "v", client.RemoveShareRequest{NoMajority: true}))
		}
		unavailable(c.Operator(2).Share(ctx, "unheard-of"))
	})
}

func TestAnswerForADormantShareSaysHowToCreateIt(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, _ *servertest.Gateways) {
		planned, err := c.Operator(0).PutShare(t.Context(), "v", files, client.ShareFlags{DryRun: true})
		c.Must(nil, err)
		c.Servers[0].Shares().Remember(c.Servers[0].Volume("v").UUID(), &planned.Share)
		got, status := servertest.Ask[client.CommandError](t, c.Servers[0], http.MethodGet, "/v1/volumes/v/share", "")
		if status != http.StatusNotFound || !strings.Contains(got.Next, "share create v --nfs --address 10.0.0.200/24") || strings.Contains(got.Next, "--serial") {
			t.Errorf("got %d %+v, want 404 and a command that makes old mounts stale", status, got)
		}
	})
}

// Bug: an earlier share's serial or target only gave a warning, unless the removal had seen clients.
func TestEarlierSerialOrTargetNeedsTheOperatorsWord(t *testing.T) {
	disk := client.ShareSettings{Kind: client.ShareISCSI, Address: files.Address, Initiators: []string{"iqn.2026-01.com.example:host1"}}
	named := disk
	named.Target = "iqn.2026-01.com.example:disk"
	serial := disk
	serial.Serial = strings.Repeat("a", 32)
	generated := disk
	generated.Target = sharespec.Target(disk.Kind, "elsewhere", serial.Serial)
	withVolume(t, func(t *testing.T, c *servertest.Cluster, _ *servertest.Gateways) {
		ctx, a := t.Context(), c.Operator(0)
		needsWord := func(s client.ShareSettings) {
			t.Helper()
			c.WantCause(client.CauseNeedsOverride)(a.PutShare(ctx, "v", s, client.ShareFlags{DryRun: true}))
			c.WantCause(client.CauseNeedsOverride)(a.PutShare(ctx, "v", s, plain))
			c.Must(a.PutShare(ctx, "v", s, client.ShareFlags{ClientsStopped: true}))
			c.Must(a.DeleteShare(ctx, "v", client.RemoveShareRequest{}))
		}
		needsWord(serial)
		needsWord(generated)
		c.Must(a.PutShare(ctx, "v", named, plain))
		c.Must(a.DeleteShare(ctx, "v", client.RemoveShareRequest{}))
		needsWord(named)
		needsWord(named)
	})
}

func TestEachChangeOfAResourceHasOneTrueAuditEntry(t *testing.T) {
	withVolume(t, func(t *testing.T, c *servertest.Cluster, _ *servertest.Gateways) {
		ctx, a := t.Context(), c.Operator(2)
		passed := *a
		passed.Server = "b"
		fixed := client.ShareSettings{Kind: client.ShareISCSI}
		c.WantCause(client.CauseNotFound)(a.DeleteShare(ctx, "v", client.RemoveShareRequest{}))
		c.Must(a.PutShare(ctx, "v", files, plain))
		c.WantCause(client.CauseExists)(a.PutShare(ctx, "v", files, plain))
		c.WantCause(client.CauseInvalid)(a.PatchShare(ctx, "v", fixed, client.ShareFlags{DryRun: true}))
		c.WantCause(client.CauseInvalid)(passed.PatchShare(ctx, "v", fixed, plain))
		synctest.Wait()
		trail, _ := servertest.Ask[client.AuditTrail](t, c.Servers[2], http.MethodGet, client.AuditPath, "")
		var got []string
		for _, e := range trail.Entries {
			if verb, ok := strings.CutPrefix(e.Command, "share "); ok {
				got = append(got, verb+" "+string(e.Outcome))
			}
		}
		slices.Sort(got)
		if want := []string{"create done", "create refused", "remove refused", "set refused"}; !slices.Equal(got, want) {
			t.Errorf("the trail has %q, want %q", got, want)
		}
	})
}
