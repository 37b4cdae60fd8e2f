package main

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"google.golang.org/grpc/codes"
)

// Bug: Velero fills a ReadWriteMany claim as a block device, and no pod could then mount its file system.
func TestClaimThatWasFilledAsABlockDeviceGetsAShare(t *testing.T) {
	r := startRig(t, "c", time.Minute)
	r.driverEnv = startServicesAPI(t, "127.0.0.1").env
	d := r.startController("c", "--shares", sharesNamespace)
	r.startFailingGateway()
	for _, encryption := range []string{"off", luks} {
		c := d.create(claim{name: "restored-" + encryption, mib: 64, fs: raw, mode: many, parameters: map[string]string{encryptionKey: encryption}})
		if got := must(d.grant(c, "c/mover"))(t)[clientKey]; (got == commonWriter) != (encryption == luks) {
			t.Errorf("with the encryption %s, the mover writes as %s", encryption, got)
		}
		check(t, d.revoke(c, "c/mover"))
		c.fs = ""
		must(d.grant(c, "c/one"))(t)
		r.wantNodes(c, "one")
		check(t, d.revoke(c, "c/one"))
	}
}

func TestGrantOfASharedVolumeFencesItsLastGateway(t *testing.T) {
	r := startRig(t, "c", time.Minute)
	d := r.startController("c")
	c := d.create(claim{name: "restored", fs: raw, mode: many})
	fence := func(token uint64) uint64 {
		return must(r.admin.Fence(t.Context(), volumeName(c.name), client.FenceRequest{Client: election.CommonClientName, Token: token}))(t).Token
	}
	was := fence(7)
	must(d.grant(c, "c/one"))(t)
	if got := fence(0); got <= was {
		t.Errorf("the gateway's token is %d, and was %d", got, was)
	}
	c.VolumeContext = map[string]string{encryptionKey: luks}
	wantCode(t, "publish a shared volume as encrypted", errOf(d.grant(c, "c/two")), codes.InvalidArgument)
}

// Bug: a second pod took the grant of a node that had not connected yet, or was reconnecting.
func TestEncryptedBlockClaimStaysWithItsFirstNode(t *testing.T) {
	d := startRig(t, "c", time.Minute).startController("c")
	c := d.create(claim{name: "vm", mib: 64, fs: raw, mode: many, parameters: map[string]string{encryptionKey: luks}})
	for _, nodes := range [][2]string{{"c/one", "c/two"}, {"c/two", "c/one"}} {
		token := must(d.grant(c, nodes[0]))(t)[tokenKey]
		wantCode(t, "publish on a second node", errOf(d.grant(c, nodes[1])), codes.FailedPrecondition)
		check(t, d.revoke(c, nodes[1]))
		check(t, wantText(must(d.grant(c, nodes[0]))(t)[tokenKey], token))
		check(t, d.revoke(c, nodes[0]))
	}
}

func TestGrantOfABlockDeviceIsRevokedBesideAShare(t *testing.T) {
	r := startRig(t, "c", time.Minute)
	r.driverEnv = startServicesAPI(t, "127.0.0.1").env
	d := r.startController("c", "--shares", sharesNamespace)
	r.startFailingGateway()
	c := d.create(claim{name: "restored", mib: 64, fs: raw, mode: many})
	token := func() uint64 {
		return must(r.admin.Fence(t.Context(), volumeName(c.name), client.FenceRequest{Client: ownWriter("mover")}))(t).Token
	}
	must(d.grant(c, "c/mover"))(t)
	granted := token()
	c.fs = ""
	must(d.grant(c, "c/one"))(t)
	check(t, d.revoke(c, "c/mover"))
	if token() <= granted {
		t.Error("the mover keeps its grant")
	}
	r.wantNodes(c, "one")
}
