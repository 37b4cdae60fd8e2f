package attach

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// A standing connection never says that the volume was enlarged, so the servers are asked now
// and then, with the first words of a negotiation. They serve the new size on that connection.

// Bounds of following the size.
const (
	sizeAskEvery   = 5 * time.Second // one server a time
	sizeAskWait    = 2 * time.Second // for one server's answer
	sizeTaken      = time.Second     // after an offer
	sizeOfferLasts = 500 * time.Millisecond
	sizeOlderEvery = time.Minute // while a server of an older version is there
)

// sizeOffer is what the servers serve on the connection that stands.
type sizeOffer struct {
	size  int64       // bytes
	older client.Addr // a server that refuses what the volume has grown by, "" when none does
}

// followSize tells when the volume is larger than the device. Its goroutine ends with ctx,
// or as soon as the device answers then.
func (a *attachment) followSize(ctx context.Context) <-chan sizeOffer {
	larger := make(chan sizeOffer)
	go func() {
		opened := int64(0)
		for turn, wait := 0, time.Duration(0); pause(ctx, wait) == nil; turn++ {
			// The first one that opens a device of a new size has the kernel look for partitions.
			// That must not be detach: when no server answers it would hang there for good.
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
				continue // it waited for a connection; one that answers is needed for what comes now
			}
			// Nobody takes it while the connection is made anew: then it is not true any more.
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

// askSize asks one server, another one each turn, for the volume's size. Where that is larger
// than the device's it asks all whether they serve it: which one the kernel is connected to may
// be known to a program before this one only.
func (a *attachment) askSize(ctx context.Context, turn int) (offer sizeOffer, larger bool) {
	info, err := a.ask(ctx, a.Servers[turn%len(a.Servers)], "")
	have := a.device.size()
	if err != nil || have == 0 || info.Size <= have {
		return offer, false
	}
	offer.size = info.Size
	for _, server := range a.Servers {
		var refusal *nbdclient.Refusal
		if _, err := a.ask(ctx, server, "&grows"); errors.As(err, &refusal) && strings.Contains(refusal.Text, "unknown option") {
			offer.older = server
		}
	}
	return offer, ctx.Err() == nil
}

func (a *attachment) ask(ctx context.Context, server client.Addr, options string) (nbdclient.Export, error) {
	ctx, cancel := context.WithTimeout(ctx, sizeAskWait)
	defer cancel()
	return askNBD(ctx, server, client.ExportName{Volume: a.Volume, Client: a.Client, ReadOnly: true, At: a.At}.String()+options)
}

// grow gives the device the size that is offered, while its requests get answered: since Linux
// 6.9 that waits for those under way, and the kernel takes no new connection meanwhile. Where it
// cannot be done now another offer follows.
func (a *attachment) grow(offer sizeOffer) {
	had := a.device.size()
	switch {
	case offer.older != "":
		a.logWait(a.Volume + " has " + term.HumanBytes(offer.size) + " now, but " + string(offer.older) +
			" is of an older version, which serves that on new connections only: the device grows when that server has been upgraded")
		return
	case offer.size <= had, a.socket != nil && hungUp(a.socket), !a.device.progressing():
		return
	}
	if err := a.kernel.resize(a.device.index, a.backend(), offer.size); err != nil {
		a.logWait("the kernel does not let the device grow to " + term.HumanBytes(offer.size) + ", which " + a.Volume + " has now: " + err.Error())
		return
	}
	a.size = offer.size
	a.logf("%s has %s now (%s before): grow its file system (resize2fs, xfs_growfs)", a.device.path, term.HumanBytes(offer.size), term.HumanBytes(had))
}
