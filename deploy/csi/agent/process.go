package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"golang.org/x/sys/unix"
)

const (
	// stopWait is how long the server has to stop before it is killed. A stop takes at most 10 seconds.
	stopWait = 20 * time.Second
	// The pause between two starts doubles while the server keeps failing.
	restartMin, restartMax = 250 * time.Millisecond, 30 * time.Second
)

// process runs the server as a child process, and restarts it whenever it exits, until stop is called.
type process struct {
	current atomic.Pointer[os.Process] // nil between two starts
	cancel  context.CancelFunc
	done    chan struct{}
}

func startProcess(o *options, output io.Writer, log *slog.Logger) *process {
	ctx, cancel := context.WithCancel(context.Background())
	p := &process{cancel: cancel, done: make(chan struct{})}
	go func() { // ends with ctx; stop waits for it
		defer close(p.done)
		for pause := restartMin; ; pause = backoff.Between(restartMin, restartMax).Next(pause) {
			began := time.Now()
			err := p.serve(ctx, o, output)
			if ctx.Err() != nil {
				return
			}
			if time.Since(began) > restartMax {
				pause = restartMin
			}
			log.Error("the server has ended, and starts again", "err", err, "in", pause)
			if !clock.Sleep(ctx, pause) {
				return
			}
		}
	}()
	return p
}

// serve runs the server until it exits. The server stops when its standard input is closed, so it also stops if the
// agent is killed.
func (p *process) serve(ctx context.Context, o *options, output io.Writer) error {
	cmd := exec.CommandContext(ctx, o.program, "serve", "--supervised", "--config", o.file("blockrepl.toml"))
	cmd.Stdout = lossy{output}
	cmd.Stderr = lossy{output}
	if o.user != os.Getuid() { // drop privileges, because the server faces the network
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(o.user), Gid: uint32(o.user)}}
		// The server needs this capability only at its start, so that the dirty pages of this node's pods cannot stall it.
		if hasCapability(unix.CAP_SYS_RESOURCE) {
			cmd.SysProcAttr.AmbientCaps = []uintptr{unix.CAP_SYS_RESOURCE}
		}
	}
	input, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	cmd.Cancel = input.Close
	cmd.WaitDelay = stopWait
	if err := cmd.Start(); err != nil {
		return err
	}
	p.current.Store(cmd.Process)
	defer p.current.Store(nil)
	return cmd.Wait()
}

func hasCapability(number uint) bool {
	var sets [2]unix.CapUserData
	err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0])
	return err == nil && sets[number/32].Permitted&(1<<(number%32)) != 0
}

// running returns the server's process, or nil. p may be nil.
func (p *process) running() *os.Process {
	if p == nil {
		return nil
	}
	return p.current.Load()
}

func (p *process) reload() error {
	if server := p.running(); server != nil {
		return server.Signal(syscall.SIGHUP)
	}
	return errors.New("the server does not run")
}

// stop stops the server, and waits until it has exited. p may be nil.
func (p *process) stop() {
	if p != nil {
		p.cancel()
		<-p.done
	}
}

// lossy ignores write errors. Otherwise the server would die of SIGPIPE when its log loses its reader.
type lossy struct{ io.Writer }

func (w lossy) Write(text []byte) (int, error) {
	_, _ = w.Writer.Write(text)
	return len(text), nil
}
