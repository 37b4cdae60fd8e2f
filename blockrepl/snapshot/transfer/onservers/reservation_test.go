package travel_test

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestFetchLeavesTheSpaceThatOthersHaveReserved(t *testing.T) {
	inLab(t, nil, func(l *lab) {
		l.write(0, 2<<20)
		l.take(0, "old")
		l.write(0, 2<<20)
		l.exclude(2)
		l.Must(nil, os.RemoveAll(l.Options(2).DataDir))
		l.Start(2)
		b := l.Servers[2].Healer().Reservations
		l.Must(b.Take("heal", reservation.SpaceRequest{On: reservation.Journal, Request: placement.Request{Bytes: 1 << 50}}))
		l.Await(2, "short of space", func(s client.VolumeStatus) bool { return strings.Contains(s.Next, "free space") })
		if time.Sleep(time.Minute); l.Vol(2).SnapshotTransfer().Received() > 0 {
			t.Errorf("c has fetched %d bytes", l.Vol(2).SnapshotTransfer().Received())
		}
		b.Return("heal")
		l.wantAll(2)
		if coming := b.Forecast(record.VolumeID{}).Coming(reservation.Journal); coming != 0 {
			t.Errorf("%d bytes are still booked after the fetch", coming)
		}
	})
}
