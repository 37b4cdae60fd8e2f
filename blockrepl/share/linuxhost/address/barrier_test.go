package address

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"
)

func (r *rig) hasBarrier() bool { return strings.Contains(r.shell("ip -4 rule; ip -6 rule"), "sport") }

func TestPauseOfTheBarrierEndsWhenTheClientsAreBack(t *testing.T) {
	f := &Floating{barrierAt: time.Now().Add(barrierPause)}
	f.SetCutOff(false)
	if f.barrierAt.After(time.Now()) {
		t.Errorf("a new cut gets no barrier until %v", f.barrierAt)
	}
}

func TestKernelHostThatWasCutOffAnswersNoClientOfAStranger(t *testing.T) {
	eachFamily(t, func(r *rig) {
		f := r.floating(r.place())
		listener := r.listen("")
		r.check(f.Renew(time.Minute, nil))
		f.SetCutOff(true)
		r.shell("ip -n old address add %s dev eth0", r.withBits(200))
		r.finds("the stranger answers", f, oldHardware)
		r.shell("ip -n client neighbour replace %s dev eth0 lladdr 02:00:00:00:00:01 nud permanent", r.ip(200))

		ctx, cancel := context.WithTimeout(r.Context(), 1500*time.Millisecond) // two attempts
		defer cancel()
		_, err := Dial(ctx, namespacePath("client"), netip.AddrPortFrom(r.ip(200), serverPort))
		if failure, ok := err.(net.Error); !ok || !failure.Timeout() {
			r.Fatalf("got %v, want no answer", err)
		}
		r.shell("ip -n client link set old nomaster")
		r.connect("client", listener)
	})
}

func TestKernelBarrierKeepsNoClientOut(t *testing.T) {
	eachFamily(t, func(r *rig) {
		r.shell("echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter")
		f := r.floating(r.place())
		listener := r.listen("")
		for _, end := range []func(){
			func() { f.SetCutOff(false) },
			func() { r.check(f.Silence()) },
			func() { r.connect("client", listener) },
		} {
			r.check(f.Renew(time.Minute, nil))
			f.SetCutOff(true)
			if !r.hasBarrier() {
				r.Fatal("there is no barrier")
			}
			end()
			r.await("the barrier is gone", func() bool { return !r.hasBarrier() })
		}
		f.mu.Lock()
		f.barrierAt = time.Time{}
		f.mu.Unlock()
		f.SetCutOff(true)
		if r.hasBarrier() {
			r.Error("a barrier stops a working connection")
		}
	})
}
