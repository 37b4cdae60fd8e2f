package attach

import (
	"context"
	"net"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// NBD cannot announce a resize on an open connection, so the servers are polled with NBD_OPT_INFO. They serve
// the new size on the existing connection.

// Timing of the size poll.
const (
	sizeAskEvery       = 5 * time.Second // interval between polls, each of which asks one server
	sizeAskWait        = 2 * time.Second // time to wait for one server's answer
	sizeAskAfterGrowth = time.Second     // pause after a larger size was found, before the next poll
	sizeOfferLasts     = 500 * time.Millisecond
)

// followSize polls the servers, and sends the volume's size in bytes on the returned channel whenever the volume is
// larger than the device. Its goroutine exits once ctx is cancelled and any pending read of the device has returned.
func (a *attachment) followSize(ctx context.Context) <-chan int64 {
	larger := make(chan int64)
	go func() {
		opened := int64(0)
		for turn, wait := 0, time.Duration(0); clock.Sleep(ctx, wait); turn++ {
			// The first open after a size change triggers a partition scan. Trigger the scan here, because in detach it
			// would hang forever if no server responded.
			if size := a.device.size(); size != opened && a.device.readOne() == nil {
				opened = size
			}
			wait = sizeAskEvery
			size, ok := a.askSize(ctx, turn)
			if !ok {
				continue
			}
			wait = sizeAskAfterGrowth
			if a.device.readOne() != nil {
				continue // do not report the new size yet, because a resize of the device needs a working connection
			}
			// Give up after a short time, because the main loop does not receive during a reconnect, and the size would
			// be stale afterwards.
			select {
			case larger <- size:
			case <-time.After(sizeOfferLasts):
			case <-ctx.Done():
			}
		}
	}()
	return larger
}

// askSize queries one server, chosen round-robin, for the volume's size.
func (a *attachment) askSize(ctx context.Context, turn int) (size int64, larger bool) {
	if a.showsFixedState() { // it never grows, and the query would open a backup on every server
		return 0, false
	}
	servers := a.servers()
	info, err := a.ask(ctx, servers[turn%len(servers)])
	have := a.device.size()
	return info.Size, err == nil && have != 0 && info.Size > have
}

// ask queries the volume's export without opening it.
func (a *attachment) ask(ctx context.Context, server client.Addr) (info nbdclient.Export, err error) {
	if a.Backup {
		return a.openBackup(ctx, server)
	}
	ctx, cancel := context.WithTimeout(ctx, sizeAskWait)
	defer cancel()
	export := client.ExportName{Volume: a.Volume, Client: a.Client, ReadOnly: true, At: a.At, ID: a.volumeID()}
	err = greetNBD(ctx, server, func(_ net.Conn, h *nbdclient.Handshake) (err error) {
		info, err = h.Info(export.String())
		return err
	})
	return info, err
}

// grow resizes the device, but only while its requests are completing (see nbdKernel.resize). Otherwise it does
// nothing, and followSize reports the size again later.
func (a *attachment) grow(size int64) {
	had := a.device.size()
	if size <= had || a.sockets.hungUp() || !a.device.progressing() {
		return
	}
	if err := a.kernel.resize(a.device.index, a.backend(), size); err != nil {
		a.logWait("the kernel does not let the device grow to " + units.Bytes(size) + ", which " + a.Volume + " has now: " + err.Error())
		return
	}
	a.size = size
	a.logf("%s has %s now (%s before): grow its file system (resize2fs, xfs_growfs)", a.device.path, units.Bytes(size), units.Bytes(had))
}
