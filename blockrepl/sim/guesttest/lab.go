package guesttest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/rpc"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
)

const labPort = ":99"

// passedOn are the variables that a guest inherits.
var passedOn = []string{"CI", "BLOCKREPL_CAMPAIGN", "BLOCKREPL_SEED", "BLOCKREPL_KERNEL"}

// lab is the outside: it owns the bridge and the guests, and answers their requests.
type lab struct {
	t        *testing.T
	ctx      context.Context // ends when a guest has failed
	fail     context.CancelCauseFunc
	machines []*machine
	running  sync.WaitGroup

	mu    sync.Mutex
	words map[string]chan struct{} // closed once the word is told
}

type machine struct {
	cmd     *exec.Cmd
	console bytes.Buffer
	crashed atomic.Bool
}

// Request is what a guest asks of the outside. It is exported for net/rpc.
type Request struct {
	Verb  string
	Word  string
	Guest int
}

type service struct{ lab *lab }

// Answer is the method that guests call.
func (s service) Answer(r Request, _ *bool) error { return s.lab.answer(r) }

func startLab(t *testing.T, kernels []Kernel) *lab {
	t.Helper()
	l := &lab{t: t, words: map[string]chan struct{}{}}
	l.ctx, l.fail = context.WithCancelCause(t.Context())
	// The bridge gets a fixed hardware address, because it would otherwise change with its ports.
	Shell(t, fmt.Sprintf("ip link add br0 address 02:00:00:00:00:01 up type bridge; ip address add %s/24 dev br0", Address(0)))
	listener, err := net.Listen("tcp", labPort)
	if err != nil {
		t.Fatal(err)
	}
	for i, kernel := range kernels {
		l.machines = append(l.machines, &machine{cmd: prepareGuest(t, kernel, i+1)})
	}
	t.Cleanup(func() {
		listener.Close()
		l.stop()
	})
	for i, m := range l.machines {
		l.boot(i+1, m)
	}
	server := rpc.NewServer()
	if err := server.RegisterName("Lab", service{l}); err != nil {
		t.Fatal(err)
	}
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go server.ServeConn(conn)
		}
	}()
	return l
}

// prepareGuest makes a guest's two cables, and returns the command that boots it.
func prepareGuest(t *testing.T, kernel Kernel, number int) *exec.Cmd {
	t.Helper()
	Shell(t, fmt.Sprintf(`ip tuntap add tap%[1]d mode tap; ip link set tap%[1]d master br0 up
		ip tuntap add control%[1]d mode tap; ip address add 10.78.%[1]d.1/24 dev control%[1]d; ip link set control%[1]d up`, number))
	arguments := []string{
		fmt.Sprintf("vec1:transport=tap,ifname=control%d", number), fmt.Sprintf("%s=%d", numberVariable, number),
		fmt.Sprintf("NAME=guest%d", number), "ADDRESS=" + Address(number).String(), "PROGRAM=" + os.Getenv("BLOCKREPL_PROGRAM"),
		"RUN=" + pattern(t), "DIR=" + workingDir(t), "TIMEOUT=" + timeLeft(t).String(),
	}
	for _, name := range passedOn {
		arguments = append(arguments, name+"="+os.Getenv(name))
	}
	return Command(t, kernel.dir(t), fmt.Sprint("tap", number), append(arguments, kernel.Arguments...)...)
}

func (l *lab) boot(number int, m *machine) {
	m.cmd.Stdout = &m.console
	m.cmd.Stderr = &m.console
	started := make(chan error)
	l.running.Go(func() {
		runtime.LockOSThread() // Pdeathsig is sent when the thread ends that has started the process
		defer runtime.UnlockOSThread()
		err := m.cmd.Start()
		started <- err
		if err != nil {
			return
		}
		_ = m.cmd.Wait() // the kernel's exit status says nothing about the test
		if !m.crashed.Load() && !passed(l.t, m.console.Bytes()) {
			l.fail(fmt.Errorf("guest %d has failed", number))
		}
	})
	if err := <-started; err != nil {
		l.t.Fatal(err)
	}
}

// awaitVerdicts waits until all guests have ended, and fails the test unless all have passed.
func (l *lab) awaitVerdicts() {
	l.t.Helper()
	l.running.Wait()
	if err := context.Cause(l.ctx); err != nil {
		l.t.Fatal(err)
	}
}

// stop ends the guests, and logs their consoles.
func (l *lab) stop() {
	for _, m := range l.machines {
		if m.cmd.Process != nil {
			_ = m.cmd.Process.Kill() // it may have ended already
		}
	}
	l.running.Wait()
	for i, m := range l.machines {
		l.t.Logf("guest %d:\n%s", i+1, quoted(m.console.Bytes()))
	}
}

func (l *lab) answer(r Request) error {
	switch r.Verb {
	case "tell":
		l.tell(r.Word)
		return nil
	case "await":
		select {
		case <-l.told(r.Word):
			return nil
		case <-l.ctx.Done():
			return context.Cause(l.ctx)
		}
	}
	if r.Guest < 1 || r.Guest > len(l.machines) {
		return fmt.Errorf("there is no guest %d", r.Guest)
	}
	tap := fmt.Sprint("tap", r.Guest)
	switch r.Verb {
	case "unplug":
		return exec.Command("ip", "link", "set", tap, "nomaster").Run()
	case "plug":
		return exec.Command("ip", "link", "set", tap, "master", "br0").Run()
	case "crash":
		m := l.machines[r.Guest-1]
		m.crashed.Store(true)
		l.tell(endedWord(r.Guest))
		return m.cmd.Process.Kill()
	}
	return errors.New("unknown request")
}

func (l *lab) tell(word string) {
	told := l.told(word)
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-told:
	default:
		close(told)
	}
}

func (l *lab) told(word string) chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.words[word] == nil {
		l.words[word] = make(chan struct{})
	}
	return l.words[word]
}
