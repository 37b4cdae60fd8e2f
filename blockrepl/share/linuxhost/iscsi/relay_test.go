package iscsi

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
)

const testUnitReady = 0x00

func command(task uint32, operation byte) pdu {
	p := newPDU(opCommand, 0x80, task, "")
	p[32] = operation
	return p
}

func status(task uint32) pdu        { return newPDU(opResponse, 0x80, task, "") }
func loginRequest(text string) pdu  { return newPDU(0x40|opLoginRequest, 0x87, 0, text) }
func loginAccepted(text string) pdu { return newPDU(opLoginResponse, 0x87, 0, text) }

// choppy returns its bytes in pieces of random lengths.
type choppy struct {
	data   []byte
	random *rand.Rand
}

func (c *choppy) Read(p []byte) (int, error) {
	if len(c.data) == 0 {
		return 0, io.EOF
	}
	n := copy(p, c.data[:min(len(c.data), 1+c.random.IntN(1<<c.random.IntN(20)))])
	c.data = c.data[n:]
	return n, nil
}

func TestStreamFindsEveryReservationCommand(t *testing.T) {
	seed := seeds.Next(t)
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	for _, headerDigest := range []string{"None", "CRC32C"} {
		for _, dataDigest := range []string{"None", "CRC32C"} {
			s := &session{}
			s.learn(loginRequest("HeaderDigest=CRC32C,None\x00"))
			s.learn(newPDU(opLoginResponse, 0, 0, "HeaderDigest="+headerDigest+"\x00DataDigest=CRC32C,None\x00"))
			s.learn(loginRequest("DataDigest=" + dataDigest + "\x00"))
			s.learn(loginAccepted(""))
			var sent []byte
			var want, got []int
			for task := range uint32(60) {
				// The data looks like reservation commands too.
				size := []int{0, 1, 24, 4096, gatherBytesMax - headerBytes, 2 * bufferBytes}[random.IntN(6)]
				p := newPDU(opCommand, 0x80, task, string(bytes.Repeat(command(0, persistentReserveOut), size/headerBytes+1)[:size]))
				p[4] = byte(random.IntN(3))
				p[32] = []byte{testUnitReady, persistentReserveIn, persistentReserveOut}[random.IntN(3)]
				if p[32] != testUnitReady {
					want = append(want, len(sent))
				}
				extra := 4 * int(p[4])
				if headerDigest != "None" {
					extra += 4
				}
				sent = append(append(append(sent, p[:headerBytes]...), make([]byte, extra)...), p[headerBytes:]...)
				if dataDigest != "None" && size > 0 {
					sent = append(sent, 1, 2, 3, 4)
				}
			}
			var received bytes.Buffer
			err := stream{from: &choppy{sent, random}, to: &received, session: s, stops: pdu.isReservationCommand, handle: func(pdu) error {
				got = append(got, received.Len())
				return nil
			}}.run()
			if !errors.Is(err, io.EOF) || !bytes.Equal(received.Bytes(), sent) || !slices.Equal(got, want) {
				t.Errorf("digests %s and %s: %v after %d of %d bytes; stopped at %v, want %v", headerDigest, dataDigest, err, received.Len(), len(sent), got, want)
			}
		}
	}
}

// relayRig is a relay between a test that plays the initiators, and the same test that plays LIO.
type relayRig struct {
	*testing.T
	relay       *relay
	front, back *net.TCPListener
	lio         *fakeLIO
	share       atomic.Pointer[gateway.Share]
	state       *memoryState
	ctx         context.Context // ends when the relay fails
}

var patient = timeLimits{login: time.Minute, turn: time.Minute, answer: time.Minute, closing: time.Minute}

func startRelay(t *testing.T, limits timeLimits) *relayRig {
	r := &relayRig{T: t, lio: &fakeLIO{}, state: &memoryState{}}
	loopback := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}
	var err error
	r.front, err = net.ListenTCP("tcp", loopback)
	must(t, err)
	r.back, err = net.ListenTCP("tcp", loopback)
	must(t, err)
	ctx, fail := context.WithCancelCause(t.Context())
	r.ctx = ctx
	r.relay = &relay{log: quiet, share: r.share.Load, recorder: r.lio.recorder(r.state, nil), fail: fail, limits: limits}
	r.relay.dial = func(ctx context.Context) (*net.TCPConn, error) {
		return dial(ctx, r.back.Addr().(*net.TCPAddr).AddrPort())
	}
	var running sync.WaitGroup
	running.Go(func() { r.relay.run(ctx, r.front) })
	t.Cleanup(func() {
		running.Wait()
		r.back.Close()
	})
	return r
}

// end is the initiator's or LIO's end of a connection through the relay.
type end struct {
	t *testing.T
	net.Conn
}

func (r *relayRig) endOf(conn net.Conn, err error) end {
	r.Helper()
	must(r, err)
	must(r, conn.SetDeadline(time.Now().Add(time.Minute)))
	r.Cleanup(func() { conn.Close() })
	return end{r.T, conn}
}

func (r *relayRig) connect() end { return r.endOf(net.Dial("tcp", r.front.Addr().String())) }

func (r *relayRig) login(text string) (initiator, lio end) {
	r.Helper()
	initiator = r.connect()
	initiator.send(loginRequest(text))
	lio = r.endOf(r.back.Accept())
	lio.expect(loginRequest(text))
	lio.pass(initiator, loginAccepted(""))
	return initiator, lio
}

func (e end) send(pdus ...pdu) {
	e.t.Helper()
	_, err := e.Write(slices.Concat(pdus...))
	must(e.t, err)
}

func (e end) expect(want pdu) {
	e.t.Helper()
	got := make(pdu, len(want))
	if _, err := io.ReadFull(e, got); err != nil || !slices.Equal(got, want) {
		e.t.Fatalf("got %x, %v, want %x", got, err, want)
	}
}

func (e end) pass(to end, p pdu) {
	e.t.Helper()
	e.send(p)
	to.expect(p)
}

func (e end) expectEnd() {
	e.t.Helper()
	if got, err := io.ReadAll(e); len(got) > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
		e.t.Fatalf("got %x, %v, want the end of the connection", got, err)
	}
}

func TestReservationCommandWaitsUntilTheOneBeforeIsStored(t *testing.T) {
	for _, second := range []byte{persistentReserveIn, persistentReserveOut} {
		t.Run(fmt.Sprintf("%#x", second), func(t *testing.T) {
			r := startRelay(t, patient)
			a, lioA := r.login("")
			b, lioB := r.login("")
			a.pass(lioA, command(1, persistentReserveOut))
			r.lio.change(reservations{aliceHolds})

			// Other commands go on meanwhile, and neither their status nor the first command's data ends the turn.
			b.send(command(1, testUnitReady), command(2, second))
			lioB.expect(command(1, testUnitReady))
			lioB.pass(b, status(1))
			lioA.pass(a, status(7))
			lioA.pass(a, newPDU(opDataIn, 0x80, 1, "data"))
			must(t, lioB.SetReadDeadline(time.Now().Add(20*time.Millisecond)))
			if n, _ := lioB.Read(make([]byte, 1)); n > 0 {
				t.Fatal("two reservation commands are in LIO at the same time")
			}
			must(t, lioB.SetReadDeadline(time.Now().Add(time.Minute)))

			lioA.send(status(1))
			lioB.expect(command(2, second))
			if got := r.state.reservations(t); !slices.Equal(got, reservations{aliceHolds}) {
				t.Fatalf("stored %v, want alice's reservation", got)
			}
			a.expect(status(1))
			lioB.pass(b, newPDU(opDataIn, 0x81, 2, "keys"))
			a.pass(lioA, command(2, persistentReserveIn))
		})
	}
}

func TestNoStatusPassesAfterAFailedStore(t *testing.T) {
	r := startRelay(t, patient)
	r.state.fail(errors.New("the volume is lost"))
	a, lio := r.login("")
	a.pass(lio, command(1, persistentReserveOut))
	r.lio.change(reservations{aliceKey})
	lio.send(status(1))
	a.expectEnd()
	wantError(t, context.Cause(r.ctx), "the volume is lost")
}

func TestUnansweredCommandKeepsTheTurnUntilLIOHasClosed(t *testing.T) {
	limits := patient
	limits.answer = 50 * time.Millisecond
	r := startRelay(t, limits)
	a, lioA := r.login("")
	a.send(command(1, persistentReserveOut))
	a.expectEnd()
	_, err := io.ReadAll(lioA)
	must(t, err)
	r.lio.change(reservations{aliceKey})
	lioA.Close()
	must(t, r.relay.recorder.takeTurn(r.ctx))
	if got := r.state.reservations(t); !slices.Equal(got, reservations{aliceKey}) {
		t.Fatalf("stored %v, want the late registration", got)
	}
}

func TestEveryWaitForTheTurnEnds(t *testing.T) {
	limits := patient
	limits.turn = 50 * time.Millisecond
	r := startRelay(t, limits)
	must(t, r.relay.recorder.takeTurn(r.ctx))
	a, lio := r.login("")
	a.send(command(1, persistentReserveIn))
	lio.expectEnd()

	limits = patient
	limits.answer = 50 * time.Millisecond
	limits.closing = time.Millisecond
	r = startRelay(t, limits)
	a, _ = r.login("")
	a.send(command(1, persistentReserveOut))
	<-r.ctx.Done()
	wantError(t, context.Cause(r.ctx), errUnanswered.Error())
}

func TestStrangersHinderNoInitiator(t *testing.T) {
	r := startRelay(t, patient)
	// LIO's first connection is that of the login, although others came earlier.
	r.connect()
	r.connect().send(loginRequest("InitiatorName=half")[:headerBytes+4])
	garbage := r.connect()
	garbage.send(command(1, persistentReserveOut))
	garbage.expectEnd()
	for range loginsMax + 1 { // admitted initiators do not count
		r.login("")
	}

	stranger, lio := r.login("SessionType=Discovery\x00")
	stranger.send(command(1, persistentReserveOut))
	lio.expectEnd()

	ended := make(chan struct{}, loginsMax+1)
	for range loginsMax + 1 {
		conn, err := net.Dial("tcp", r.front.Addr().String())
		if err != nil { // the reset can overtake the end of Dial
			return
		}
		defer conn.Close()
		go func() {
			_, _ = conn.Read(make([]byte, 1))
			ended <- struct{}{}
		}()
	}
	select {
	case <-ended:
	case <-time.After(patient.login / 2):
		t.Fatal("one address can have any number of logins")
	}
}

func TestSilentPeerIsClosed(t *testing.T) {
	limits := patient
	limits.login = 200 * time.Millisecond
	conn, err := net.Dial("tcp", startRelay(t, limits).front.Addr().String())
	if err == nil { // on a busy machine the reset can overtake the end of Dial
		defer conn.Close()
		must(t, conn.SetDeadline(time.Now().Add(time.Minute)))
		end{t, conn}.expectEnd()
	}
}
