package server_test

import (
	"bytes"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// A read on the master waited until all committed writes were applied, also those of other blocks.
func TestReadOnTheMasterWaitsOnlyForChangesOfItsBytes(t *testing.T) {
	const block = 4096
	old := bytes.Repeat([]byte{1}, 3*block)
	for _, kind := range []volume.OpKind{volume.OpWrite, volume.OpZero, volume.OpTrim} {
		synctest.Test(t, func(t *testing.T) {
			c, cl := lingering(t)
			cl.Write(0, old)
			cl.WantRead(0, old)
			v, changed := c.Vol(0), make([]byte, block)
			v.Applier.Pause()
			release := sync.OnceFunc(v.Applier.Resume)
			defer release()
			if kind == volume.OpWrite {
				changed = bytes.Repeat([]byte{2}, block)
			}
			if err := cl.Change(kind, block, changed, block); err != nil {
				t.Fatal(err)
			}
			cl.WantRead(0, old[:block])
			cl.WantRead(2*block, old[:block])

			var waiting sync.WaitGroup
			for off, want := range map[int64][]byte{block - 1: {1, changed[0]}, 2*block - 1: {changed[0], 1}} {
				waiting.Go(func() {
					got := make([]byte, 2)
					if err := cl.ReadAt(t.Context(), got, off); err != nil || !bytes.Equal(got, want) {
						t.Errorf("kind %d, read at %d: got %x, %v, want %x", kind, off, got, err, want)
					}
				})
			}
			synctest.Wait()
			release()
			waiting.Wait()
		})
	}
}
