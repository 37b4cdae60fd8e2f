package peer

import (
	"context"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
)

// refusingNet fails a dial as TCP does on a host whose server has exited.
type refusingNet struct{ Net }

func (n refusingNet) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := n.Net.Dial(ctx, addr)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	return conn, nil
}

// exits returns how often vol0 was notified of a peer's exit since the last call.
func (s *side) exits() (n int) {
	events, _ := s.volumes[0].received()
	for _, ev := range events {
		if _, ok := ev.(replica.PeerExited); ok {
			n++
		}
	}
	return n
}

// Bug: exits counted as flaps, so from the fifth on a takeover waited for peer_timeout.
func TestEveryExitIsReported(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		a := newSide(t, refusingNet{n}, "a", nil).start()
		for i := range 3 * flapMany {
			b := newSide(t, deafNet{n}, "b", nil).start()
			a.await("b")
			b.Stop(false)
			time.Sleep(time.Second)
			if got := a.exits(); got != 1 {
				t.Fatalf("exit %d was reported %d times", i+1, got)
			}
		}
		if a.log.count("again and again") > 0 {
			t.Errorf("the link is blamed:\n%s", a.log.String())
		}
	})
}

// resettingNet resets dials until the given time, as the kernel does while it closes a killed server's listening socket.
type resettingNet struct {
	Net
	until time.Time
}

func (n resettingNet) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if time.Now().Before(n.until) {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNRESET}
	}
	return n.Net.Dial(ctx, addr)
}

// Bug: a reset dial ended the probe, so a takeover after a SIGKILL sometimes waited for peer_timeout.
func TestProbeDialsAgainAfterAReset(t *testing.T) {
	for resets, want := range map[time.Duration]bool{backoffMin / 2: true, time.Hour: false} {
		inBubble(t, func(t *testing.T, n *peertest.Net) {
			began := time.Now()
			a := newSide(t, resettingNet{refusingNet{n}, began.Add(resets)}, "a", nil).start()
			if got := a.Exited(t.Context(), mustID("b")); got != want || time.Since(began) > exitedTimeout {
				t.Errorf("with resets for %v: exited is %v after %v", resets, got, time.Since(began))
			}
		})
	}
}

func TestExitIsReportedAfterFlapping(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		a, b, _ := pair(t, refusingNet{n})
		for range 2 * flapMany {
			a.await("b").Close("reset")
			time.Sleep(time.Second)
		}
		a.await("b")
		time.Sleep(flapProbeEvery)
		b.Stop(false)
		time.Sleep(time.Second)
		if n := a.exits(); n != 1 || a.log.count("again and again") == 0 {
			t.Errorf("%d exits were reported, want 1 and a flapping link:\n%s", n, a.log.String())
		}
	})
}

func TestFlappingLinkIsProbedRarely(t *testing.T) {
	f, probes := flaps{row: flapMany}, 0
	for at := time.Hour; at < time.Hour+10*flapProbeEvery; at += 50 * time.Millisecond {
		if f.mayProbe(replica.Time(at)) {
			probes++
		}
	}
	if probes != 10 {
		t.Errorf("%d probes, want 10", probes)
	}
}
