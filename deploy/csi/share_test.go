package main

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
)

// failingHost offers to serve every share, and then cannot.
type failingHost struct{ gateway.Host }

func (failingHost) CleanUp(context.Context) error { return nil }
func (failingHost) Check(gateway.Share) error     { return nil }
func (failingHost) Take(context.Context, gateway.Share, string) (gateway.Holding, error) {
	return nil, errors.New("this is no real host")
}

func (r *rig) startFailingGateway() {
	ready := make(chan struct{})
	go gateway.Run(r.t.Context(), gateway.Options{Host: failingHost{}, Client: r.admin, Serves: func(gateway.Share) bool { return true }, Ready: func() { close(ready) }})
	select {
	case <-ready:
	case <-time.After(patience):
		r.t.Fatal("the gateway does not start")
	}
}

func (r *rig) wantNodes(c *claim, want ...string) {
	r.t.Helper()
	var got []string
	for _, share := range must(r.admin.Shares(r.t.Context()))(r.t).Shares {
		if got = share.Initiators; len(got) == 0 || share.VolumeID != c.VolumeId {
			r.t.Fatalf("a share is left: %+v", share)
		}
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("the share admits %q, want %q", got, want)
	}
}

func TestClaimHasAShareAndAServiceWhileItHasNodes(t *testing.T) {
	r := startRig(t, "c", time.Minute)
	k := startServicesAPI(t, "127.0.0.1")
	r.driverEnv = k.env
	d := r.startController("c", "--shares", sharesNamespace)
	c := d.create(claim{name: "files", mode: many, parameters: map[string]string{leaseKey: "30s"}})
	wantCode(t, "publish without a gateway", errOf(d.grant(c, "c/one")), codes.FailedPrecondition)
	r.startFailingGateway()

	first := must(d.grant(c, "c/one"))(t)
	for _, node := range []string{"c/two", "c/one"} {
		if again := must(d.grant(c, node))(t); again[addressKey] != first[addressKey] || again[serialKey] != first[serialKey] {
			t.Fatalf("%s gets %v, and the first node got %v", node, again, first)
		}
	}
	r.wantNodes(c, "one", "two")
	if got := must(r.admin.Shares(t.Context()))(t).Shares[0].LeaseSeconds; got != 30 {
		t.Errorf("the share has a lease of %d seconds, want that of its class", got)
	}
	await(t, "the claim is unhealthy", func() error {
		health := must(d.ControllerGetVolumeHealth(d.ctx(), &csi.ControllerGetVolumeHealthRequest{VolumeId: c.VolumeId}))(t)
		return wantText(health.String(), "this is no real host")
	})

	t.Log("somebody deletes the Service, and another is left over")
	name := serviceName(first[serialKey])
	k.change(func(objects map[string]object) {
		clear(objects)
		objects["volumeattachments/one"] = object{"status": object{"attachmentMetadata": first}}
		objects["services/share-old"] = object{"metadata": object{"name": "share-old", "labels": object{managedByLabel: driverName}}}
		objects["services/share-foreign"] = object{"metadata": object{"name": "share-foreign"}}
	})
	check(t, (&services{cluster: cluster{r.admin}, api: k.client(), namespace: sharesNamespace}).round(t.Context()))
	if got, want := k.keys(), []string{"endpointslices/" + name, "services/" + name, "services/share-foreign", "volumeattachments/one"}; !slices.Equal(got, want) {
		t.Fatalf("got %q, want %q", got, want)
	}
	if again := must(d.grant(c, "c/two"))(t); again[addressKey] != first[addressKey] {
		t.Fatalf("the new Service is at %s, and the nodes have mounted %s", again[addressKey], first[addressKey])
	}

	for range 2 {
		check(t, d.revoke(c, "c/one"))
		r.wantNodes(c, "two")
	}
	for range 2 {
		check(t, d.revoke(c, "c/two"))
		r.wantNodes(c)
	}
	if slices.Contains(k.keys(), "services/"+name) {
		t.Error("the Service has outlived its share")
	}

	t.Log("a volume is deleted although it was never unpublished")
	must(d.grant(c, "c/one"))(t)
	check(t, d.delete(c))
	r.wantNodes(c)
}

// Bug: the servers cannot rule out clients of a share until it is served again, so such a volume was never deleted.
func TestVolumeIsDeletedAlthoughNoNodeCanServeItsShare(t *testing.T) {
	r := startRig(t, "c", time.Minute)
	r.driverEnv = startServicesAPI(t, "127.0.0.1").env
	d := r.startController("c", "--shares", sharesNamespace)
	c := d.create(claim{name: "files", mode: many})
	earlierGateway := client.Opener{Client: client.ShareClientPrefix + "gone", Takeover: true}
	check(t, must(earlierGateway.Open(t.Context(), volumeName(c.name), r.nbd("c")))(t).Close())
	r.startFailingGateway()
	must(d.grant(c, "c/one"))(t)
	await(t, "the share is not served", func() error {
		return wantText(string(must(r.admin.Share(t.Context(), volumeName(c.name)))(t).State), string(client.ShareUnserved))
	})
	check(t, d.delete(c))
	r.wantNodes(c)
}

func TestEarlierGatewayCannotTakeTheServiceBack(t *testing.T) {
	k := startServicesAPI(t, "127.0.0.1")
	api := k.client()
	var share gateway.Share
	share.Serial = strings.Repeat("0f", 16)
	must((&services{api: api, namespace: sharesNamespace}).ensure(t.Context(), &client.Share{Serial: share.Serial}))(t)
	holding := func(node, address string) *endpoint {
		g := &nodeGateway{api: api, log: slog.Default(), namespace: sharesNamespace, node: node,
			addresses: []netip.Addr{netip.IPv6Loopback(), netip.MustParseAddr(address)}}
		e := g.newEndpoint(share)
		e.setLease(time.Now().Add(time.Hour))
		return e
	}
	check(t, holding("one", "127.0.0.2").point(t.Context()))

	// While the write of node two is on its way, the share returns to node one, whose address the slice still has.
	late := holding("two", "127.0.0.3")
	k.change(func(map[string]object) {
		k.beforePatch = func() {
			late.setLease(time.Time{})
			if err := holding("one", "127.0.0.2").point(t.Context()); err != nil {
				t.Error(err)
			}
		}
	})
	for range 2 {
		if err := late.point(t.Context()); err == nil || k.endpoint(share.Serial) != "127.0.0.2" {
			t.Fatalf("got %v, and the Service leads to %s", err, k.endpoint(share.Serial))
		}
	}

	check(t, holding("two", "127.0.0.3").point(t.Context()))
	check(t, wantText(k.endpoint(share.Serial), "127.0.0.3"))
}

func TestShareGetsOnlyTheMountOptionsThatSuitIt(t *testing.T) {
	options, ignored := nfsOptions(netip.MustParseAddrPort("[fd00::7]:20500"), []string{"noatime,discard", "soft", `context="a:b:c:s0:c1,c2"`, "addr=::1", "actimeo=1"})
	if want := mountDefaults + `,proto=tcp6,addr=fd00::7,port=20500,noatime,context="a:b:c:s0:c1,c2",actimeo=1`; options != want {
		t.Errorf("got %s, want %s", options, want)
	}
	if want := []string{"discard", "soft", "addr"}; !slices.Equal(ignored, want) {
		t.Errorf("ignored %q, want %q", ignored, want)
	}
}
