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
