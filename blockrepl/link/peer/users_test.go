package peer

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
)

func TestVolumeUsesOnlyTheLinksThatConcernIt(t *testing.T) {
	for name, tt := range map[string]struct {
		act  func(b *side, toB *Link, v *fakeVolume)
		uses bool
	}{
		"nothing happens": {func(*side, *Link, *fakeVolume) {}, false},
		"it is reopened":  {func(b *side, _ *Link, v *fakeVolume) { b.Exchange(func() Volume { return v }) }, false},
		"the peer asks":   {func(_ *side, toB *Link, v *fakeVolume) { toB.Send(v.tag, &wire.Query{}) }, true},
		"the peer becomes a member": {func(b *side, _ *Link, v *fakeVolume) {
			v.aloof.Store(false)
			b.Reconsider(v)
			b.Reconsider(v)
		}, true},
		"the peer greeted before it was added": {func(b *side, _ *Link, v *fakeVolume) {
			b.To(mustID("a")).users.noteStatusMessage(v.tag)
			b.Exchange(func() Volume { return v })
		}, true},
	} {
		inBubble(t, func(t *testing.T, n *peertest.Net) {
			a, b := newSide(t, n, "a", nil).start(), newSide(t, n, "b", func(c *Config) { c.Net = deafNet{n} })
			v := b.volumes[0]
			v.aloof.Store(true)
			b.start()
			tt.act(b, a.await("b"), v)
			up, _ := v.received()
			b.Stop(true)
			down, _ := v.received()
			if !tt.uses {
				if _, sent := a.volumes[0].received(); len(up)+len(down)+len(sent) > 0 {
					t.Errorf("%s: it got %v and %v, and sent %v", name, up, down, sent)
				}
				return
			}
			if len(up) != 1 || len(down) != 1 || up[0].(replica.LinkUp).Session != down[0].(replica.LinkDown).Session {
				t.Errorf("%s: got %v, then %v; want one LinkUp and its LinkDown", name, up, down)
			}
		})
	}
}
