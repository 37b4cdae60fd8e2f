package peertest

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

const rate = 1e6

// connect returns both ends of a new connection.
func connect(t *testing.T, s *Shaped, from, to string) (near, far net.Conn) {
	t.Helper()
	ln, _ := s.Host(to).Listen(t.Context(), to)
	defer ln.Close()
	accepted := make(chan net.Conn, 1)
	go func() {
		conn, _ := ln.Accept()
		accepted <- conn
	}()
	near, err := s.Host(from).Dial(t.Context(), to)
	if err != nil {
		t.Fatal(err)
	}
	return near, <-accepted
}

// transfer sends n bytes, closes the connection, and returns how long they take.
func transfer(t *testing.T, near, far net.Conn, n int) time.Duration {
	want := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(want) // it never fails
	began := time.Now()
	go func() {
		defer near.Close()
		if _, err := near.Write(want); err != nil {
			t.Error(err)
		}
	}()
	if got, err := io.ReadAll(far); err != nil || !bytes.Equal(got, want) {
		t.Errorf("got %d bytes and the error %v, want the %d that were written", len(got), err, n)
	}
	return time.Since(began)
}

func wantAbout(t *testing.T, what string, got, want time.Duration) {
	t.Helper()
	if (got - want).Abs() > want/20 {
		t.Errorf("%s took %v, want about %v", what, got, want)
	}
}

func TestConnectionsShareAHostsLinks(t *testing.T) {
	for name, c := range map[string]struct {
		pairs []string // each sends a second's worth of bytes
		queue time.Duration
		want  time.Duration
	}{
		"alone":           {[]string{"ab"}, 0, time.Second},
		"both directions": {[]string{"ab", "ba"}, 0, time.Second},
		"an uplink":       {[]string{"ab", "ab", "ac"}, 0, 3 * time.Second},
		"a downlink":      {[]string{"ac", "bc"}, 0, 2 * time.Second},
		"a short queue":   {[]string{"ab", "ac"}, 20 * time.Millisecond, 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &Shaped{SocketBytes: 256 << 10}
				for _, name := range []string{"a", "b", "c"} {
					s.Host(name).SetRates(rate, rate)
					s.Host(name).SetQueue(c.queue)
				}
				var all sync.WaitGroup
				for _, pair := range c.pairs {
					near, far := connect(t, s, pair[:1], pair[1:])
					all.Go(func() { wantAbout(t, pair, transfer(t, near, far, rate), c.want) })
				}
				all.Wait()
			})
		})
	}
}

func TestQuietConnectionWaitsOnlyForTheCommonQueue(t *testing.T) {
	for _, queue := range []time.Duration{0, time.Second} {
		synctest.Test(t, func(t *testing.T) {
			const delay = 200 * time.Millisecond
			s := new(Shaped)
			s.Host("a").SetRate(rate)
			s.Host("a").SetQueue(queue)
			s.Host("b").SetDelay(delay)
			quietNear, quietFar := connect(t, s, "a", "b")
			near, far := connect(t, s, "a", "b")
			var busy sync.WaitGroup
			busy.Go(func() { transfer(t, near, far, 8*rate) })
			time.Sleep(4 * time.Second) // the slow start fills the queue
			wantAbout(t, "a short message", transfer(t, quietNear, quietFar, 10), queue+delay)
			busy.Wait()
		})
	}
}

func TestNewRateAppliesToBytesThatWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := new(Shaped)
		s.Host("b").SetRates(0, rate)
		time.AfterFunc(time.Second, func() { s.Host("b").SetRates(0, rate/10) })
		near, far := connect(t, s, "a", "b")
		wantAbout(t, "the transfer", transfer(t, near, far, 2*rate), 11*time.Second)
		if sent, received := s.Host("a").Sent(), s.Host("b").Received(); sent != 2*rate || received != 2*rate {
			t.Errorf("counted %d bytes sent and %d received, want %v", sent, received, 2*rate)
		}
	})
}

func TestWriteWaitsWhileTheBuffersAreFull(t *testing.T) {
	const buffer = 64 << 10
	for name, c := range map[string]struct {
		paused bool
		want   int
	}{
		"nobody reads":       {false, 2 * buffer},
		"the host is paused": {true, buffer},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &Shaped{SocketBytes: buffer}
				near, far := connect(t, s, "a", "b")
				if c.paused {
					s.Host("b").Pause()
				}
				_ = near.SetWriteDeadline(time.Now().Add(time.Minute)) // it never fails
				if n, err := near.Write(make([]byte, 1<<20)); n != c.want || !errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("wrote %d bytes with the error %v, want %d and a timeout", n, err, c.want)
				}
				near.Close()
				s.Host("b").Resume()
				if got, err := io.ReadAll(far); len(got) != c.want || err != nil {
					t.Errorf("read %d bytes with the error %v, want %d", len(got), err, c.want)
				}
			})
		})
	}
}

func TestKilledHostResetsAndRefusesConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := new(Shaped)
		near, _ := connect(t, s, "a", "b")
		s.Host("b").Kill()
		if _, err := near.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("a read returns %v, want a reset", err)
		}
		if _, err := s.Host("a").Dial(t.Context(), "b"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("a dial returns %v, want a refusal", err)
		}
	})
}
