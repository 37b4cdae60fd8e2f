package attach

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// NBD cannot announce a resize on an open connection, so the servers are polled with NBD_OPT_INFO. They serve
// the new size on the existing connection.

// Timing of the size poll.
const (
	sizeAskEvery   = 5 * time.Second // one server per poll
	sizeAskWait    = 2 * time.Second // for one server's answer
	sizeTaken      = time.Second     // after an offer
	sizeOfferLasts = 500 * time.Millisecond
	sizeOlderEvery = time.Minute // while a server runs a version before 0.2.0
)

// sizeOffer announces that the volume is larger than the device.
type sizeOffer struct {
	size  int64       // bytes
	older client.Addr // a server that rejects requests beyond the old size; "" if none
}

// followSize sends an offer whenever the volume is larger than the device. Its goroutine exits once ctx is
// cancelled and any pending device read has returned.
func (a *attachment) followSize(ctx context.Context) <-chan sizeOffer {
	larger := make(chan sizeOffer)
	go func() {
		opened := int64(0)
		for turn, wait := 0, time.Duration(0); pause(ctx, wait) == nil; turn++ {
			// The first open after a size change triggers a partition scan. Do it here, because in detach it
			// would hang forever if no server responded.
			if size := a.device.size(); size != opened && a.device.readOne() == nil {
				opened = size
			}
			wait = sizeAskEvery
			offer, ok := a.askSize(ctx, turn)
			if !ok {
				continue
			}
			wait = sizeTaken
			if offer.older != "" {
				wait = sizeOlderEvery
			} else if a.device.readOne() != nil {
				continue // growing needs a working connection
			}
			// The main loop does not receive during a reconnect, after which the offer would be stale.
			stale := time.NewTimer(sizeOfferLasts)
			select {
			case larger <- offer:
			case <-stale.C:
			case <-ctx.Done():
			}
			stale.Stop()
		}
	}()
	return larger
}

// askSize queries one server, chosen round-robin, for the volume's size. If the volume has grown, it checks
// that every server supports growing, because the server of an adopted connection is unknown.
func (a *attachment) askSize(ctx context.Context, turn int) (offer sizeOffer, larger bool) {
	servers := a.servers()
	info, err := a.ask(ctx, servers[turn%len(servers)], "")
	have := a.device.size()
	if err != nil || have == 0 || info.Size <= have {
		return offer, false
	}
	offer.size = info.Size
	for _, server := range a.Servers {
		if _, err := a.ask(ctx, server, "&grows"); unknownOption(err) {
			offer.older = server
		}
	}
	return offer, ctx.Err() == nil
}

func (a *attachment) ask(ctx context.Context, server client.Addr, options string) (nbdclient.Export, error) {
	ctx, cancel := context.WithTimeout(ctx, sizeAskWait)
	defer cancel()
	return askNBD(ctx, server, client.ExportName{Volume: a.Volume, Client: a.Client, ReadOnly: true, At: a.At, ID: a.known.ID(server, a.Servers)}.String()+options)
}

// grow resizes the device, but only while its requests are completing (see nbdKernel.resize). Otherwise it
// leaves the job to a later offer.
func (a *attachment) grow(offer sizeOffer) {
	had := a.device.size()
	switch {
	case offer.older != "":
		a.logWait(a.Volume + " has " + units.Bytes(offer.size) + " now, but " + string(offer.older) +
			" is of an older version, which serves that on new connections only: the device grows when that server has been upgraded")
		return
	case offer.size <= had, a.sockets.hungUp(), !a.device.progressing():
		return
	}
	if err := a.kernel.resize(a.device.index, a.backend(), offer.size); err != nil {
		a.logWait("the kernel does not let the device grow to " + units.Bytes(offer.size) + ", which " + a.Volume + " has now: " + err.Error())
		return
	}
	a.size = offer.size
	a.logf("%s has %s now (%s before): grow its file system (resize2fs, xfs_growfs)", a.device.path, units.Bytes(offer.size), units.Bytes(had))
}
