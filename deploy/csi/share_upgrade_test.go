package main

import (
	"net"
	"path/filepath"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestUpgradeAwaitsOnlyARunningServer(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "s")
	g := &nodeGateway{cluster: cluster{newAdmin([]client.Addr{client.Addr("unix:" + socket)})}}
	if err := g.checkSettled(t.Context()); err != nil {
		t.Errorf("the driver waits for a server that is down: %v", err)
	}
	silent := must(net.Listen("unix", socket))(t)
	defer silent.Close()
	if g.checkSettled(t.Context()) == nil {
		t.Error("the driver does not wait for a slow server")
	}
}
