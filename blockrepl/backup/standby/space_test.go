package standby_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// leaveFree books the disk of the site's first server for other work, but for so many bytes.
func (s *site) leaveFree(bytes int64) {
	server := s.Servers[0]
	disk, _ := server.Host().Disks.Get("d0")
	s.must(server.Healer().Reservations.Take("other", reservation.SpaceRequest{On: "d0", Request: placement.Request{Bytes: disk.FreeBytes - bytes}}))
}

func TestStandbyNeedsSpaceOnlyForTheDataOfItsSource(t *testing.T) {
	inWorldWith(t, 1, 1, true, func(w *world) {
		a, b, ctx := w.a, w.b, w.t.Context()
		reserve := space.ImageReserve(8 << 30)
		a.create("db", reserve+64<<20)
		a.put("db", 1, 0)
		a.awaitArchived("db")

		b.leaveFree(0)
		r, err := b.operator().Follow(ctx, client.FollowRequest{URL: "memory"})
		refused := func(v client.FollowedVolume) bool {
			return strings.Contains(v.Failure, "for the volume's data") && !strings.Contains(v.Failure, "--ignore-space")
		}
		if err != nil || !slices.ContainsFunc(r.Volumes, refused) {
			w.t.Fatalf("follow without space: %+v, %v", r, err)
		}
		b.leaveFree(reserve + 48<<20)
		b.awaitFollowed(a, "db")

		a.must(a.operator().Resize(ctx, "db", client.ResizeRequest{SizeBytes: reserve + 128<<20}))
		b.awaitFollowed(a, "db")
		if got, want := b.volume("db").State().Size, reserve+128<<20; got != want {
			w.t.Errorf("the standby has %d bytes, want %d", got, want)
		}

		write := func(off int64, n int) {
			conn, err := a.connect("db", volume.ClientInfo{Identity: "db"})
			a.must(conn, err)
			conn.Write(off, servertest.Noise(w.rand, n))
			leave(conn)
		}
		write(1<<20, 10<<20) // the standby's own data is no free space
		b.awaitFollowed(a, "db")
		w.await("that the disk holds only the image and the records, and no spare journal file", func() bool {
			disk, _ := b.Servers[0].Host().Disks.Get("d0")
			return disk.TotalBytes-disk.FreeBytes < 24<<20
		})
		b.leaveFree(reserve + 24<<20) // enough for the data, but the disk would then count as full
		write(11<<20, 5<<20)
		w.await("a status that names the lack of space", func() bool {
			st := b.status("db")
			return st.Standby.Late && strings.Contains(st.Reason, "disk a/d0 lacks") && strings.Contains(st.Next, "free space")
		})
		if b.volume("db").Standby().Moves() {
			w.t.Error("the standby has stopped between two states")
		}
		b.leaveFree(reserve + 48<<20)
		b.awaitFollowed(a, "db")
	})
}

// Bug: standbys that were copied at the same time all counted on the same space.
func TestStandbyReservesTheSpaceThatItHasChecked(t *testing.T) {
	inWorldWith(t, 1, 1, true, func(w *world) {
		a, b := w.a, w.b
		a.create("db", 8<<20)
		a.put("db", 1, 0)
		a.awaitArchived("db")
		coming := func() int64 { return b.Servers[0].Host().Reservations.Forecast(record.VolumeID{}).Coming("d0") }
		b.Before("drop", func() {
			if coming() == 0 {
				w.t.Error("the standby has reserved nothing")
			}
		})
		b.must(b.operator().Follow(w.t.Context(), client.FollowRequest{URL: "memory"}))
		b.awaitFollowed(a, "db")
		w.await("the end of the reservation", func() bool { return coming() == 0 })
	})
}
