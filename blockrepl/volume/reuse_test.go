package volume_test

import (
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Package servertest poisons each freed buffer, so a link or an applier that uses one spoils an image.
func TestLargeWritesAtSlavesStayIntactWhileTheMasterChanges(t *testing.T) {
	const size, count = record.ReuseMin, 8
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		conn := c.Connect(1, "client")
		noise := servertest.Seeded(t)
		for _, disturb := range []func(){
			func() {},
			func() { c.Kill(0) },
			func() { c.Kill(2) },
		} {
			want := servertest.Noise(noise, count*size)
			var answers []<-chan error
			for i, data := range slices.Collect(slices.Chunk(want, size)) {
				if i == count/2 {
					disturb()
				}
				answers = append(answers, conn.Begin(volume.OpWrite, int64(i*size), data, 0))
			}
			for i, s := range c.Servers {
				if s == nil {
					c.Start(i)
				}
			}
			for _, answer := range answers {
				if err := <-answer; err != nil {
					t.Fatal(err)
				}
			}
			c.AwaitHealthy(0, 1, 2)
			conn.WantRead(0, want)
			c.EqualImages(0, 1, 2)
		}
	})
}
