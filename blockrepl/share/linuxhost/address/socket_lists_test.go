package address

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestManySharesListFewSockets(t *testing.T) {
	const seconds = 60
	for _, c := range []struct{ shares, services, leastPerSecond, mostPerSecond int }{{1, 1, 2, 2}, {100, 1, 2, 2}, {100, 3, 6, 6}} {
		synctest.Test(t, func(t *testing.T) {
			var lists socketLists
			count := 0
			for range 2 * seconds {
				for share := range c.shares {
					lists.get(service{port: uint16(share % c.services)}, 250*time.Millisecond, func() ([]tcpSocket, error) {
						count++
						return nil, nil
					})
				}
				time.Sleep(500 * time.Millisecond)
			}
			if count < c.leastPerSecond*seconds || count > c.mostPerSecond*seconds {
				t.Errorf("%+v: got %d lists in %d seconds", c, count, seconds)
			}
		})
	}
}

func BenchmarkListSockets(b *testing.B) {
	for b.Loop() {
		if _, err := listSockets(service{port: serverPort, is4: true}, establishedStates); err != nil {
			b.Fatal(err)
		}
	}
}
