package guesttest

import (
	"net"
	"testing"
	"time"
)

func TestKernelGuestsReachEachOtherUnlessUnplugged(t *testing.T) {
	Campaign(t)
	server := func(g *Guest) {
		listener, err := net.Listen("tcp", ":80")
		if err != nil {
			g.Fatal(err)
		}
		defer listener.Close()
		g.Shell("nft list ruleset; iscsiadm --version; command -v rpc.nfsd")
		g.Tell("listens")
		g.Await("a word that nobody tells")
	}
	client := func(g *Guest) {
		connects := func(wait time.Duration) bool {
			conn, err := net.DialTimeout("tcp", Address(1).String()+":80", wait)
			if err == nil {
				conn.Close()
			}
			return err == nil
		}
		g.Await("listens")
		g.Unplug(1)
		if connects(200 * time.Millisecond) {
			g.Error("an unplugged guest answers")
		}
		g.Plug(1)
		if !connects(time.Minute) {
			g.Error("guest 1 does not answer")
		}
		g.Crash(1)
	}
	Run(t, server, client)
}
