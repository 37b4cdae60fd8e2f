package window

import (
	"slices"
	"testing"
	"time"
)

const mib = 1 << 20

// rig is a Set with a clock that the test moves, and the senders that have been woken.
type rig struct {
	*Set
	now   time.Duration
	woken []uint64
}

func newRig() *rig {
	r := new(rig)
	r.Set = NewSet(func() time.Duration { return r.now })
	return r
}

func (r *rig) sender(tag uint64) *Sender {
	return &Sender{Tag: tag, Wake: func() { r.woken = append(r.woken, tag) }}
}

// await makes a new sender wait.
func (r *rig) await(tag uint64, n int64, windows ...*Window) *Sender {
	s := r.sender(tag)
	r.Await(s, n, windows...)
	return s
}

// send plays a slow link that carries n promised bytes.
func (r *rig) send(w *Window, tag uint64, n int64) {
	w.Take(tag, n, n)
	for ; n > 0; n -= min(n, 32<<10) {
		r.now += span
		w.Drained(min(n, 32<<10))
	}
}

func (r *rig) want(t *testing.T, tags ...uint64) {
	t.Helper()
	if !slices.Equal(r.woken, tags) {
		t.Fatalf("woken: %v, want %v", r.woken, tags)
	}
	r.woken = nil
}

func TestWindowAdmitsOneWriteOfAnySizeAndThenOthersInTheirOrder(t *testing.T) {
	r := newRig()
	w := r.NewWindow()
	if !r.Admit(r.sender(1), 32*mib, w) || r.Admit(r.sender(2), mib, w) {
		t.Fatal("want the first write admitted, and the second refused")
	}
	second := r.await(2, 8*mib, w)
	r.await(3, mib, w)
	r.want(t)
	r.send(w, 1, 32*mib)
	r.want(t, 2)
	if !r.Admit(second, 8*mib, w) || r.Admit(second, mib, w) {
		t.Fatal("a turn must grant its bytes, and no more")
	}
	r.send(w, 2, 8*mib)
	r.want(t, 3)
}

func TestWindowHoldsWhatTheLinkHasLatelyDrained(t *testing.T) {
	r := newRig()
	w := r.NewWindow()
	fits := func() (n int64) {
		s := r.sender(1)
		for r.Admit(s, mib, w) {
			n += mib
		}
		w.Take(1, n, 0)
		return n
	}
	w.Take(1, 0, 50*mib)
	w.Drained(50 * mib)
	r.now += span
	if _, piece := w.Backlog(); fits() != 50*mib || piece != 50*mib/pieceParts {
		t.Errorf("after 50 MiB in one span: %d bytes fit, and a piece has %d", fits(), piece)
	}
	r.now += span
	if got := fits(); got != mib {
		t.Errorf("after a span without traffic: %d bytes fit, want one write", got)
	}
}

func TestSmallRequestsPassAFullWindowWithHalfOfItsBytes(t *testing.T) {
	r := newRig()
	w := r.NewWindow()
	r.Admit(r.sender(1), 32*mib, w)
	w.Take(1, 32*mib, 32*mib)
	r.await(2, mib, w)
	r.await(3, smallBytes, w)
	r.want(t, 3)
	r.await(4, 64<<10, w)
	r.await(5, 4<<10, w)
	r.want(t)
	w.Drained(8 << 10)
	r.want(t, 5)
	w.Drained(8 << 10)
	r.want(t, 4)
	r.await(6, 4<<10, w)
	w.Drained(120 << 10)
	r.want(t)
	w.Drained(8 << 10)
	r.want(t, 6)
}

func TestHungPeerHoldsOnlyTheVolumesThatWriteToIt(t *testing.T) {
	r := newRig()
	sound, hung := r.NewWindow(), r.NewWindow()
	r.Admit(r.sender(1), mib, sound, hung)
	r.send(sound, 1, mib)
	r.await(2, mib, sound, hung)
	for range 10 {
		hung.Tick(true)
		if !r.Admit(r.sender(3), mib, sound) {
			t.Fatal("a volume on the sound link alone must wait")
		}
		r.send(sound, 3, mib)
	}
	r.want(t)
	hung.Close()
	r.want(t, 2)
}

func TestWriteForTwoBusyLinksGetsItsTurn(t *testing.T) {
	r := newRig()
	b, c := r.NewWindow(), r.NewWindow()
	r.Admit(r.sender(1), mib, b)
	r.Admit(r.sender(2), mib, c)
	r.await(3, mib, b, c)
	r.await(4, mib, b)
	r.await(5, mib, c)
	r.send(b, 1, mib)
	r.want(t, 4)
	r.send(c, 2, mib)
	r.want(t, 3)
}

func TestRoomThatIsNotUsedGoesToTheNextSender(t *testing.T) {
	r := newRig()
	w := r.NewWindow()
	r.Admit(r.sender(1), mib, w) // its volume hangs
	second := r.await(2, mib, w)
	r.await(3, mib, w)
	w.Tick(false)
	r.want(t)
	w.Tick(false)
	r.want(t, 2)
	r.EndTurn(second) // its client has left
	r.want(t, 3)
}

func TestLoadSaysWhoFillsALink(t *testing.T) {
	r := newRig()
	w := r.NewWindow()
	w.Take(1, 0, 30*mib)
	w.Take(2, 0, 10*mib)
	for range 8 {
		r.now += time.Second
		w.Drained(mib)
		w.Tick(false)
	}
	if got := w.Load(); !got.Full || got.Rate != mib || got.Volumes[1] != 30*mib || got.Volumes[2] != 10*mib {
		t.Errorf("a full link: %+v", got)
	}
	w.Drained(32 * mib)
	for range 12 {
		r.now += time.Second
		w.Tick(false)
	}
	if got := w.Load(); got.Full || got.Rate != 0 || len(got.Volumes) != 0 {
		t.Errorf("an idle link: %+v", got)
	}
}
