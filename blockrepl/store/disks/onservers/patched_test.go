package disks_test

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Bug: only the memory of the copy that had met the damage knew how to complete the block. A new copy did not even
// get the checksum of a lost block.
func TestOldImageCompletesABlockAfterTheDamagedCopyRestartsOrLeaves(t *testing.T) {
	for name, row := range map[string]struct{ written, leaves bool }{
		"written, restarts": {true, false},
		"written, leaves":   {true, true},
		"leaves":            {false, true},
	} {
		t.Run(name, func(t *testing.T) {
			inLabOf(t, 4, func(t *testing.T, l *lab) {
				l.Start(3)
				l.pair()
				l.leave()
				l.Must(l.Operator(1).Member(t.Context(), "v", client.MemberRequest{Server: "c", Yes: true}))
				l.Kill(0)
				l.findRot()
				want, holder := block("first"), 1
				patch := func(off int64) {
					if row.written {
						c := l.ConnectTo(holder, "v")
						defer c.Close()
						c.Write(8192+off, block("patch")[:512])
						copy(want[off:], block("patch")[:512])
					}
				}
				patch(512)
				time.Sleep(10 * time.Second) // past the checkpoint
				l.Stop(1, true)
				l.Start(1)
				if row.leaves {
					holder = 3
					l.await("the drain begins", func() bool {
						_, err := l.Operator(1).Drain(t.Context(), client.DrainRequest{Server: "b"})
						return err == nil
					})
					l.await("d has the only copy", func() bool { return slices.Equal(l.status(3, "v").Members, []string{"d"}) })
					l.Kill(1)
				}
				patch(2048)
				l.Start(0)
				l.await("the block is repaired", func() bool { return l.status(holder, "v").Scrub.LostBytes == 0 })
				if got := l.ConnectTo(holder, "v").Read(8192, 4096); !bytes.Equal(got, want) {
					t.Errorf("the block holds %q", got)
				}
			})
		})
	}
}
