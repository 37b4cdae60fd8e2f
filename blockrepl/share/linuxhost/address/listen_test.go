package address

import (
	"context"
	"net/netip"
	"sync"
	"testing"
	"time"
)

func TestKernelListenHearsOnlyAClientOfTheSharesPort(t *testing.T) {
	eachFamily(t, func(r *rig) {
		for port, lasts := range map[uint16]time.Duration{serverPort: 20 * time.Second, serverPort + 1: 3 * time.Second} {
			ctx, cancel := context.WithCancel(r.Context())
			var client sync.WaitGroup
			client.Go(func() {
				for ctx.Err() == nil {
					if conn, err := Dial(ctx, namespacePath("client"), netip.AddrPortFrom(r.ip(200), serverPort)); err == nil {
						conn.Close()
						r.Error("the client got an answer")
						return
					}
				}
			})
			caller, err := new(Networks).Listen(ctx, r.place().Address, port, lasts)
			cancel()
			client.Wait()
			if err != nil || caller.IsValid() != (port == serverPort) {
				r.Errorf("at port %d: got %v, %v", port, caller, err)
			}
		}
	})
}
