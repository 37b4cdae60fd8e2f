package peer

import (
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
)

// justSilent returns the volumes of a side whose peer has just been found silent, and that peer's connection. The volumes
// with clients come first.
func justSilent(t *testing.T, n *peertest.Net, change func(*Config), used, unused int) ([]*fakeVolume, net.Conn) {
	t.Helper()
	b := newSide(t, n, "b", change)
	b.volumes = nil
	for i := range used + unused {
		v := &fakeVolume{tag: wire.Tag(fmt.Sprint("vol", i))}
		v.used.Store(i < used)
		b.volumes = append(b.volumes, v)
	}
	b.start()
	conn, _, err := dialAs(t, n, "a", wire.OldestVersion, wire.Version)
	if err != nil {
		t.Fatal(err)
	}
	beat(t, conn, time.Second)
	<-b.Silent(mustID("a"))
	return b.volumes, conn
}

func wantSilences(t *testing.T, volumes []*fakeVolume, want ...time.Duration) {
	t.Helper()
	for _, v := range volumes {
		if got := v.silences(); !slices.Equal(got, want) {
			t.Fatalf("a volume was told of the silences %v, want %v", got, want)
		}
	}
}

func TestVolumesWithClientsLearnOfSilenceFirst(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		volumes, _ := justSilent(t, n, byDefault, 1, unusedAtOnce+1)
		wantSilences(t, volumes[:1], 4*beatEvery)
		wantSilences(t, volumes[1:])
		volumes[1].used.Store(true)
		time.Sleep(time.Second)
		wantSilences(t, volumes[:1])
		wantSilences(t, volumes[1:2], 5*beatEvery)
		wantSilences(t, volumes[2:], 7*beatEvery)
	})
}

func TestSilenceIsNotPostponedWithoutNeed(t *testing.T) {
	for _, c := range []struct{ used, unused int }{{1, unusedAtOnce}, {0, unusedAtOnce + 1}} {
		inBubble(t, func(t *testing.T, n *peertest.Net) {
			volumes, _ := justSilent(t, n, byDefault, c.used, c.unused)
			wantSilences(t, volumes, 4*beatEvery)
		})
	}
}

func TestSilenceIsNeverPostponedBeyondTheTimeout(t *testing.T) {
	const timeout = 16 * beatEvery
	for _, silence := range []time.Duration{timeout, timeout - beatEvery} {
		inBubble(t, func(t *testing.T, n *peertest.Net) {
			volumes, _ := justSilent(t, n, func(c *Config) { c.Timeout, c.Silence = timeout, silence }, 1, unusedAtOnce+1)
			time.Sleep(time.Second)
			wantSilences(t, volumes[1:], timeout)
		})
	}
}

func TestPostponedSilenceIsDroppedWhenThePeerIsHeard(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		volumes, conn := justSilent(t, n, byDefault, 1, unusedAtOnce+1)
		beat(t, conn, time.Second)
		volumes[1].used.Store(true)
		beat(t, conn, time.Second)
		wantSilences(t, volumes[1:], 0)
	})
}
