package main

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/container-storage-interface/spec/lib/go/csi"
	mount "k8s.io/mount-utils"
)

func TestPingsReachEachShareAndEndBeforeItsUnmount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table mounts
		var shares []gateway.Share
		pings := map[string]*atomic.Int64{}
		for i, name := range []string{"working", "hung", "lost"} {
			table = append(table, mount.MountInfo{Minor: i, FsType: "nfs4", MountPoint: name, Source: shareGrant{id: name, serial: name}.source()})
			var share gateway.Share
			share.Serial = name
			share.Initiators = []string{"one"}
			shares = append(shares, share)
			pings[name] = new(atomic.Int64)
		}
		table = append(table, table[0]) // a pod's mount
		n := &node{gateway: &nodeGateway{node: "one"}}
		n.gateway.define(shares[:2])
		aborted := make(chan struct{})
		go n.pingShares(t.Context(), func() (mounts, error) { return table, nil }, func(path string) ([]*csi.VolumeUsage, error) {
			if pings[path].Add(1); path == "hung" {
				<-aborted
			}
			return nil, nil
		})
		time.Sleep(pingSharesEvery / 2)
		wantInThreeRounds := func(want map[string]int64) {
			t.Helper()
			time.Sleep(3 * pingSharesEvery)
			for name, count := range pings {
				if got := count.Swap(0); got != want[name] {
					t.Errorf("the %s share got %d pings, want %d", name, got, want[name])
				}
			}
		}
		wantInThreeRounds(map[string]int64{"working": 3, "hung": 1})

		n.calls.bar(t.Context(), &table[0], func(*mount.MountInfo) { t.Error("a share that answers is aborted") })
		lift := n.calls.bar(t.Context(), &table[1], func(*mount.MountInfo) { close(aborted) })
		wantInThreeRounds(nil)
		lift()
		wantInThreeRounds(map[string]int64{"hung": 3})
	})
}
