package attach

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
)

// keepLocal keeps the device as the CSI driver does, and attaches it first if it is free.
func (k *fakeKernel) keepLocal(r *testServer) *program {
	k.t.Helper()
	ctx, stop := context.WithTimeout(k.t.Context(), cmdtest.Timeout)
	k.t.Cleanup(stop)
	p := &program{t: k.t, k: k, out: lineWaiter{lines: make(chan string, 64)}, stop: stop, done: make(chan error, 1)}
	l := &Local{Device: k.device().path, BackendID: "driver", Server: r.addr, Export: client.ExportName{Volume: "vol0", Client: "node", Token: 7},
		Locate: func(context.Context) (string, error) { return "", nil }, Log: slog.New(slog.NewTextHandler(&p.out, nil))}
	if !k.device().attached() {
		if err := l.connect(ctx, k.open(ctx), func() (nbdDevice, error) { return k.device(), nil }); err != nil {
			k.t.Fatal(err)
		}
	}
	kernel := k.open(ctx)
	go func() { p.done <- l.keep(ctx, k.device(), kernel) }()
	return p
}

// Bug: the device hung for ever if the kernel dropped the one connection that it was offered.
func TestLocalOffersADroppedConnectionAgain(t *testing.T) {
	r, k := startServer(t), newFakeKernel(t)
	p := k.keepLocal(r)
	k.announceEarly()
	p.awaitLine("continues at")
	k.markDead()
	for _, reported := range []bool{true, false} {
		p.stop()
		p.wait()
		p = k.keepLocal(r)
		p.awaitLine("device adopted")
		if reported {
			k.announceEarly()
			p.awaitLine("continues at")
		}
		k.markDead()
	}
	k.others(func() {
		if k.timeout != 0 {
			t.Errorf("the kernel ends connections after %v, want never", k.timeout)
		}
		k.disconnect()
	})
	if code, text := p.wait(); code != 0 {
		t.Errorf("after the detach: %s", text)
	}
}

func TestLocalTunesItsDevice(t *testing.T) {
	k := newFakeKernel(t)
	k.put("sys/nbd0/queue/max_sectors_kb", "128\n")
	k.put("sys/nbd0/queue/io_timeout", "")
	k.keepLocal(startServer(t))
	for name, want := range map[string]string{"max_sectors_kb": "1024", "io_timeout": "1000"} {
		if got, err := os.ReadFile(k.device().file("queue/" + name)); string(got) != want {
			t.Errorf("%s is %q, %v; want %s", name, got, err, want)
		}
	}
}

func TestFencedLocalDisconnectsItsDevice(t *testing.T) {
	r, k := startServer(t), newFakeKernel(t)
	p := k.keepLocal(r)
	newer, err := dialNBD(t.Context(), r.addr, "", "vol0?client=node&token=8", silenceMax)
	if err != nil {
		t.Fatal(err)
	}
	defer newer.sockets.close()
	if err := writeData(newer.sockets[0], 0, append(make([]byte, sectorBytes-1), 1)); err != nil {
		t.Fatal(err)
	}
	k.die()
	if err := <-p.done; !errors.Is(err, ErrLost) || k.device().attached() {
		t.Errorf("got %v, attached %v; want ErrLost and a free device", err, k.device().attached())
	}
}
