package door

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

var idA, idB, idDoor = record.MustServerID("a"), record.MustServerID("b"), record.MustServerID("d")

// world is scripted members a and b, with real tunnels to them. Package e2e uses real members.
type world struct {
	t    *testing.T
	door *Door

	mu       sync.Mutex
	layout   Layout
	frozen   map[record.ServerID]bool
	refuse   map[record.ServerID]error // returned by Connect
	located  *Layout                   // the answer of Locate, if it differs from layout
	removed  bool
	slow     bool // writes never complete, although reads would
	isFull   bool // no arrival is committed
	onAttach func()
	reject   error         // returned by Attach
	lose     int           // attach requests whose answers are lost
	trail    volume.Trail  // of the last attach request
	disk     chan struct{} // reads block until it is closed
	stall    time.Duration // of the query that precedes an attach request
	freeze   atomic.Int64  // the pause, in ns, of the next call of Position
	rivals   atomic.Uint64 // records of other attachments
	resumed  atomic.Bool   // the last Connect carried a trail
	calls    []string

	handshake  writers.Handshake // of every connection
	lateA      time.Duration     // how long a takes to accept a connection
	silenceOfA chan struct{}
}

func inWorld(t *testing.T, self record.ServerID, f func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, frozen: map[record.ServerID]bool{}, layout: Layout{Master: idA, Copies: []record.ServerID{idA, idB}}}
		w.door = w.newDoor(self)
		f(t, w)
	})
}

func (w *world) newDoor(id record.ServerID) *Door {
	m := &fakeMember{world: w, id: id}
	return New(Config{Self: id, Backend: m, Peers: w, IOTimeout: time.Minute, Logger: slog.New(slog.DiscardHandler),
		Locate: func(ctx context.Context, _ record.VolumeID) (Layout, error) {
			l, err := m.Layout(ctx)
			w.locked(func() { l = *cmp.Or(w.located, &l) })
			return l, err
		},
		Gone: func(context.Context, string, record.VolumeID) (gone bool) {
			w.locked(func() { gone = w.removed })
			return gone
		}})
}

func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) CheckTunnel(record.ServerID) error { return nil }

func (w *world) Silent(id record.ServerID) (silence <-chan struct{}) {
	if id == idA {
		w.locked(func() { silence = w.silenceOfA })
	}
	return silence
}

func (w *world) DialTunnel(_ context.Context, to record.ServerID) (net.Conn, error) {
	near, far := net.Pipe()
	go w.newDoor(to).Serve(w.t.Context(), far, idDoor, false)
	return near, nil
}

// expect checks the members' attach requests and writes during the next d.
func (w *world) expect(d time.Duration, want ...string) {
	w.t.Helper()
	time.Sleep(d)
	var got []string
	w.locked(func() { got, w.calls = w.calls, nil })
	if !slices.Equal(got, want) {
		w.t.Errorf("got %q, want %q", got, want)
	}
}

type fakeMember struct {
	Upstream
	*world
	id record.ServerID
}

func (m *fakeMember) Connect(ctx context.Context, r *Request, _ Client) (Upstream, Opened, error) {
	m.resumed.Store(r.Resume != nil)
	var frozen bool
	var refusal error
	if m.locked(func() { frozen, refusal = m.frozen[m.id], m.refuse[m.id] }); frozen {
		<-ctx.Done()
	} else if refusal != nil {
		return nil, Opened{}, refusal
	}
	var late time.Duration
	if m.locked(func() { late = m.lateA }); m.id == idA {
		clock.Sleep(ctx, late)
	}
	layout, _ := m.Layout(ctx)
	return m, Opened{Layout: layout, Handshake: m.handshake}, ctx.Err()
}

func (m *fakeMember) Query(_ context.Context, r *Request, q Question) (_ Answer, err error) {
	m.locked(func() {
		if q == AskArrive && m.isFull {
			err = nbd.ErrHang
		}
	})
	if q == AskHurry {
		m.locked(func() { m.calls = append(m.calls, m.id.String()+" hurry") })
	}
	return Answer{Contexts: []string{r.Identity, r.TLSName}}, err
}

func (m *fakeMember) Attach(_ context.Context, t volume.Trail) (_ record.Seq, err error) {
	m.locked(func() {
		if m.trail = t; m.lose > 0 {
			m.lose, err = m.lose-1, nbd.ErrHang
		}
	})
	m.locked(func() { m.calls = append(m.calls, m.id.String()+" attach") })
	if m.onAttach != nil {
		m.onAttach()
	}
	return 1, cmp.Or(err, m.reject)
}

func (m *fakeMember) ReadAt(context.Context, []byte, int64) error {
	for range m.disk { // a successful send shows that the read has begun
	}
	return nil
}

func (m *fakeMember) Submit(ctx context.Context, w *nbd.Write) {
	m.locked(func() {
		if m.frozen[m.id] || m.slow {
			context.AfterFunc(ctx, func() { w.Done(nbd.ErrHang) })
			return
		}
		m.calls = append(m.calls, m.id.String()+" "+string(w.Data))
		w.Done(nil)
	})
}

func (m *fakeMember) Layout(context.Context) (l Layout, _ error) {
	m.locked(func() { l = m.layout })
	return l, nil
}

func (m *fakeMember) SizeNow(context.Context) (int64, error) {
	time.Sleep(m.stall)
	return 1 << 20, nil
}

func (m *fakeMember) Position() epochs.Point {
	time.Sleep(time.Duration(m.freeze.Swap(0)))
	return epochs.Point{Seq: record.Seq(7 + m.rivals.Load())}
}
func (m *fakeMember) Leave()       {}
func (m *fakeMember) Close() error { return nil }

type fakeClient struct {
	*Disk
	gone atomic.Bool
}

func (c *fakeClient) Gone() bool  { return c.gone.Load() }
func (c *fakeClient) Abort(error) { c.gone.Store(true) }

func (w *world) open(patient bool) *fakeClient {
	c := new(fakeClient)
	var err error
	if c.Disk, _, err = w.door.Open(w.t.Context(), Request{Identity: "vm"}, c, Options{Layout: w.layout, Patient: patient}); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { c.Close() })
	return c
}

func (w *world) write(c *fakeClient, text string) {
	c.Submit(w.t.Context(), &nbd.Write{Op: nbd.OpWrite, Len: int64(len(text)), Data: []byte(text), Done: func(err error) {
		if err != nil && !errors.Is(err, nbd.ErrHang) {
			w.t.Errorf("error reply: %v", err)
		}
	}})
}

func TestDiskLeavesAFrozenMemberButNotASlowOne(t *testing.T) {
	for _, self := range []record.ServerID{idDoor, idA} { // a's own copy stalls during a resync
		inWorld(t, self, func(t *testing.T, w *world) {
			c := w.open(true)
			w.write(c, "one")
			w.expect(time.Second, "a attach", "a one")
			w.locked(func() { w.slow = true })
			w.write(c, "two")
			w.expect(time.Minute)
			w.locked(func() { w.slow, w.frozen[idA] = false, true })
			w.expect(stallMax+time.Second, "b attach", "b two")
			w.locked(func() { w.frozen[idA] = false })
			w.expect(time.Minute, "a attach")
		})
	}
}

// When a link's speed drops, the bytes that are already in the network delay a member's answer by seconds.
func TestDiskStaysWithALateMemberThatIsInSync(t *testing.T) {
	inWorld(t, idA, func(t *testing.T, w *world) {
		w.layout.InSync = w.layout.Copies
		c := w.open(true)
		w.locked(func() { w.slow, w.lateA = true, 4*time.Second })
		w.write(c, "one")
		w.expect(time.Minute, "a attach")
		w.locked(func() { w.slow, w.frozen[idA] = false, true })
		w.expect(time.Minute, "b attach", "b one")
	})
}

func TestDiskLeavesASilentMasterAtOnceOnlyIfItIsReplaced(t *testing.T) {
	for name, c := range map[string]struct {
		master      record.ServerID
		silentFor   time.Duration
		soon, later []string
	}{
		"it is replaced":       {idB, time.Minute, []string{"b attach", "b one"}, nil},
		"a queue fills":        {idA, time.Second, nil, nil},
		"the door is cut from": {idA, time.Minute, nil, []string{"b attach", "b one"}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, idDoor, func(t *testing.T, w *world) {
				w.door.cfg.PeerTimeout, w.layout.InSync = 2*time.Second, w.layout.Copies
				client := w.open(true)
				w.locked(func() { w.slow = true })
				w.write(client, "one")
				w.expect(time.Millisecond, "a attach")
				w.locked(func() {
					w.slow, w.layout.Master, w.silenceOfA = false, c.master, make(chan struct{})
					close(w.silenceOfA)
				})
				defer time.AfterFunc(c.silentFor, func() { w.locked(func() { w.silenceOfA = nil }) }).Stop()
				w.expect(time.Second, c.soon...)
				w.expect(3*time.Second, c.later...)
			})
		})
	}
}

func TestWriterGetsNoDataBeforeItsViewIsCommitted(t *testing.T) {
	inWorld(t, idA, func(t *testing.T, w *world) {
		w.isFull, w.handshake, w.disk = true, writers.Handshake{Time: 1}, make(chan struct{})
		close(w.disk)
		r := Request{Identity: "vm"}
		r.Export.Reconnects, r.Export.Token = true, 5
		d, _, err := w.door.Open(t.Context(), r, new(fakeClient), Options{Layout: w.layout, Patient: true})
		if err != nil {
			t.Fatal(err)
		}
		defer d.Close()
		if err := d.ReadAt(t.Context(), make([]byte, probedBytes), 0); err != nil {
			t.Fatal(err)
		}
		read := make(chan error, 1)
		go func() { read <- d.ReadAt(t.Context(), make([]byte, 1), probedBytes) }()
		time.Sleep(time.Minute)
		if len(read) != 0 {
			t.Error("the client has got data, and its next connection would get a new view")
		}
		w.locked(func() { w.isFull = false })
		if err := <-read; err != nil {
			t.Error(err)
		}
	})
}

func TestWriteIsDroppedIfClientLeavesDuringAttach(t *testing.T) {
	for _, self := range []record.ServerID{idDoor, idA} {
		inWorld(t, self, func(t *testing.T, w *world) {
			c := w.open(true)
			w.onAttach = func() { c.gone.Store(true) }
			w.write(c, "stale")
			w.expect(time.Minute, "a attach")
		})
	}
}

// The client was told that the server has no such volume.
func TestFailedTakeoverIsRefusedWithItsReason(t *testing.T) {
	for _, self := range []record.ServerID{idDoor, idA} {
		for reason, refused := range map[error]bool{volume.ErrSuperseded: true, nbd.ErrHang: false} {
			inWorld(t, self, func(t *testing.T, w *world) {
				w.reject = reason
				r := Request{Identity: "vm"}
				r.Export.Takeover = true
				_, _, err := w.door.Open(t.Context(), r, new(fakeClient), Options{Layout: w.layout})
				if !errors.Is(err, reason) || errors.Is(err, nbd.ErrNotPermitted) != refused {
					t.Errorf("at %v: got %v, want %v; as a refusal: %v", self, err, reason, refused)
				}
			})
		}
	}
}

func TestAbandonedWriteEndsTheGenerationOfAllConnections(t *testing.T) {
	inWorld(t, idDoor, func(t *testing.T, w *world) {
		first, second := w.open(true), w.open(true)
		route := first.upstream.Load().route
		if second.upstream.Load().route != route {
			t.Error("two connections of one client do not share a route")
		}
		w.locked(func() { w.slow = true })
		w.write(first, "stale")
		synctest.Wait()
		first.gone.Store(true)
		if w.open(true).upstream.Load().route == route {
			t.Error("a new connection shares the generation of an abandoned write")
		}
	})
}

func TestOnlyAPatientClientOutlastsAnOutage(t *testing.T) {
	for patient, want := range map[bool][]string{true: {"c attach", "c data"}, false: nil} {
		inWorld(t, idDoor, func(t *testing.T, w *world) {
			c := w.open(patient)
			w.locked(func() { w.frozen[idA], w.frozen[idB] = true, true })
			w.write(c, "data")
			w.expect(5*time.Minute, "a attach")
			w.locked(func() { w.layout = Layout{Copies: []record.ServerID{record.MustServerID("c")}} })
			w.expect(time.Minute, want...)
			if c.Gone() == patient {
				t.Errorf("patient %v: disconnected %v", patient, c.Gone())
			}
		})
	}
}

// Bug: a door that had missed a move took the former member's "unknown export" for the end of the volume.
func TestClientIsDisconnectedOnlyIfTheVolumeIsGoneOrRejectsIt(t *testing.T) {
	both, unknown := []record.ServerID{idA, idB}, nbd.ErrUnknownExport
	for name, tt := range map[string]struct {
		a, b          error
		located       Layout
		removed, want bool
	}{
		"moved to a server that is away":      {a: unknown, b: unknown},
		"only a stale witness knows of it":    {a: unknown, b: unknown, located: Layout{Copies: both}},
		"one member rejects, and one is away": {a: nbd.ErrNotPermitted, b: nbd.ErrHang},
		"removed":                             {a: unknown, b: unknown, removed: true, want: true},
		"removed while a member is away":      {a: unknown, b: nbd.ErrHang, removed: true, want: true},
		"removed while all members are away":  {a: nbd.ErrHang, b: nbd.ErrHang, removed: true, want: true},
		"the permission was revoked":          {a: unknown, b: unknown, located: Layout{Copies: both, Current: true}, want: true},
		"the other side of a split brain":     {a: volume.ErrDiverged, b: unknown, located: Layout{Copies: both}, want: true},
	} {
		inWorld(t, idDoor, func(t *testing.T, w *world) {
			c := w.open(true)
			w.locked(func() {
				w.refuse, w.located, w.removed = map[record.ServerID]error{idA: tt.a, idB: tt.b}, &tt.located, tt.removed
			})
			c.upstream.Load().Abort(errSilent)
			w.write(c, "data")
			if w.expect(10 * time.Minute); c.Gone() != tt.want {
				t.Fatalf("%s: got disconnected %v, want %v", name, c.Gone(), tt.want)
			}
			if !tt.want {
				w.locked(func() { w.located = &Layout{Copies: []record.ServerID{record.MustServerID("c")}, Current: true} })
				w.expect(3*time.Second, "c attach", "c data")
			}
		})
	}
}

func TestCertificateNameCountsOnlyFromACertifiedDoor(t *testing.T) {
	inWorld(t, idDoor, func(t *testing.T, w *world) {
		a, err := w.door.Query(t.Context(), &Request{Identity: "vm", TLS: true, TLSName: "db1"}, w.layout, AskContexts)
		if err != nil || !slices.Equal(a.Contexts, []string{"vm", ""}) {
			t.Errorf("the member saw %q, %v", a.Contexts, err)
		}
	})
}

func TestHeaderLayoutIsStable(t *testing.T) {
	h := header{op: opZero, status: 2, flags: flagNoHole, size: 3, id: 4, off: 5, n: 6, at: epochs.Point{Epoch: record.Epoch{Counter: 7, Server: idA}, Seq: 8}}
	const want = "0108020103000000" + "040000000000000005000000000000000600000000000000" + "070000000000000061000000000000000800000000000000"
	b := h.append(nil)
	if back, err := parseHeader(b); hex.EncodeToString(b) != want || back != h || err != nil {
		t.Errorf("got %x, parsed as %+v, %v", b, back, err)
	}
}

func TestMalformedRequestClosesTheTunnel(t *testing.T) {
	inWorld(t, idDoor, func(t *testing.T, w *world) {
		for name, b := range map[string][]byte{
			"no version":     make([]byte, headerBytes),
			"huge payload":   (&header{op: opConnect, size: 1 << 30}).append(nil),
			"before connect": (&header{op: opRead, n: 512}).append(nil),
			"no request":     append((&header{op: opConnect, size: 2}).append(nil), "{}"...),
		} {
			conn, _ := w.DialTunnel(t.Context(), idA)
			conn.Write(b)
			if n, err := conn.Read(make([]byte, 1)); err != io.EOF {
				t.Errorf("%s: got %d bytes, %v, want the end", name, n, err)
			}
			conn.Close()
		}
	})
}

func TestLostAttachDoesNotHideARemoteClientsAttachment(t *testing.T) {
	for _, patient := range []bool{true, false} {
		inWorld(t, idDoor, func(t *testing.T, w *world) {
			w.lose = 1
			w.write(w.open(patient), "data")
			time.Sleep(time.Second)
			w.locked(func() {
				if strict := w.trail.Gen == 7 && len(w.trail.Unsure) == 0; strict == patient || len(w.trail.Lost) != 1 {
					t.Errorf("patient %v: the second attach request has the trail %+v", patient, w.trail)
				}
			})
		})
	}
}

// Bug: the client gave up, attached elsewhere and wrote; then the door's attach request displaced it.
func TestStalledFirstWriteCannotOvertakeARemoteClient(t *testing.T) {
	for _, tt := range []struct {
		stall   time.Duration
		patient bool
		want    record.Seq // the generation that the attach request names
	}{
		{0, false, 0},
		{stallMin + time.Millisecond, false, 8},
		{30 * time.Second, false, 8},
		{30 * time.Second, true, 0}, // the kernel knows whether it has left
	} {
		inWorld(t, idA, func(t *testing.T, w *world) {
			w.stall = tt.stall
			c := w.open(tt.patient)
			w.rivals.Add(1) // before the write, so no reason to refuse it
			time.Sleep(time.Minute + time.Millisecond)
			w.write(c, "first")
			time.Sleep(tt.stall / 2)
			w.rivals.Add(1)
			w.expect(time.Minute, "a attach", "a first")
			if w.trail.Gen != tt.want {
				t.Errorf("%+v: the attach request names generation %d", tt, w.trail.Gen)
			}
		})
	}
}

// Bug: a freeze just after the check for a stall let the attach request name a position that included the rival.
func TestFreezeBeforeAFirstAttachCountsAsAStall(t *testing.T) {
	inWorld(t, idA, func(t *testing.T, w *world) {
		c := w.open(false)
		time.Sleep(time.Second + time.Millisecond)
		w.freeze.Store(int64(30 * time.Second))
		w.write(c, "first")
		time.Sleep(time.Second)
		w.rivals.Add(1)
		w.expect(time.Minute, "a attach", "a first")
		if w.trail.Gen != 7 {
			t.Errorf("the attach request is %+v, want generation 7", w.trail)
		}
	})
}

// A thawed process ticks at once, and perhaps twice, before it reads the client's socket.
func TestTicksAroundAPauseAreNotConsecutive(t *testing.T) {
	var last moment
	for gap, want := range map[time.Duration]bool{time.Millisecond: false, watchEvery: true, time.Second: false} {
		if got := (&moment{time: last.time.Add(gap)}).follows(&last); got != want {
			t.Errorf("a gap of %v: got %v, want %v", gap, got, want)
		}
	}
}

// Bug: the new connection advanced the position of its siblings, which then missed a rollback.
func TestNewConnectionResumesForItsSiblings(t *testing.T) {
	inWorld(t, idDoor, func(t *testing.T, w *world) {
		first := w.open(true)
		first.cancel(net.ErrClosed) // it has not searched again yet
		first.upstream.Load().route.end(errSilent)
		synctest.Wait()
		first.gone.Store(false)
		if w.open(true); !w.resumed.Load() {
			t.Error("the member got no trail to check")
		}
	})
}

// The client was told that the server has no such volume.
func TestSiblingOfASupersededConnectionIsRefusedWithItsReason(t *testing.T) {
	inWorld(t, idDoor, func(t *testing.T, w *world) {
		first := w.open(true)
		first.cancel(net.ErrClosed) // it has not searched again yet
		first.upstream.Load().route.end(errSilent)
		synctest.Wait()
		first.gone.Store(false)
		w.locked(func() { w.refuse = map[record.ServerID]error{idA: volume.ErrSuperseded, idB: volume.ErrSuperseded} })
		_, _, err := w.door.Open(t.Context(), Request{Identity: "vm"}, new(fakeClient), Options{Layout: w.layout})
		if !errors.Is(err, volume.ErrSuperseded) || !errors.Is(err, nbd.ErrNotPermitted) {
			t.Errorf("got %v, want a refusal that names its cause", err)
		}
	})
}

// It runs in real time, because virtual time stands still while a goroutine waits for a mutex.
func TestReadStuckInTheLocalDiskDisconnectsTheClient(t *testing.T) {
	w := &world{t: t, layout: Layout{Master: idA, Copies: []record.ServerID{idA}}, disk: make(chan struct{})}
	defer close(w.disk)
	w.door = w.newDoor(idA)
	w.door.cfg.IOTimeout = 200 * time.Millisecond
	c := w.open(true)
	go c.ReadAt(t.Context(), make([]byte, 512), 0)
	w.disk <- struct{}{}
	c.upstream.Load().Abort(errSilent)
	select {
	case <-c.ctx.Done():
	case <-time.After(10 * time.Second):
		t.Error("the client still waits for the hung disk")
	}
}

// The NBD connection may be reading a write, which must not wait for a limit either.
func TestIdleDiskAsksItsMemberToHurry(t *testing.T) {
	inWorld(t, idDoor, func(t *testing.T, w *world) {
		w.open(true).Hurry(t.Context())
		w.expect(0, "a hurry")
	})
}

func TestStateOfVersion1Opens(t *testing.T) {
	const text = `{"Version":1,"Request":{"Export":{"Volume":"vol0"},"ID":"01000000-0000-0000-0000-000000000000","Identity":"vm"},` +
		`"Trail":{"Gen":5},"Layout":{"Master":"a","Copies":["a","b"]}}`
	s, err := ParseState([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	inWorld(t, idDoor, func(t *testing.T, w *world) {
		d, err := w.door.Resume(t.Context(), &s, new(fakeClient), Origin{})
		if err != nil {
			t.Fatal(err)
		}
		defer d.Close()
		if w.expect(time.Second, "a attach"); w.trail.Gen != 5 {
			t.Errorf("the attach request names generation %d, want 5", w.trail.Gen)
		}
	})
}

// The member refuses the request if anyone has attached after that generation.
func TestFirstAttachOfAClientThatReconnectsNamesItsHandshake(t *testing.T) {
	inWorld(t, idDoor, func(t *testing.T, w *world) {
		c, r := new(fakeClient), Request{Identity: "vm"}
		r.Export.Reconnects, r.Export.Token = true, 5
		var err error
		if c.Disk, _, err = w.door.Open(t.Context(), r, c, Options{Layout: w.layout, Patient: true}); err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		w.rivals.Add(1)
		w.expect(time.Minute)
		w.write(c, "first")
		if w.expect(time.Second, "a attach", "a first"); w.trail.Gen != 7 || !c.Suspendable() {
			t.Errorf("got generation %d, suspendable %v; want 7, true", w.trail.Gen, c.Suspendable())
		}
	})
}

// lineCounter counts the log's lines that contain text.
type lineCounter struct {
	text string
	n    atomic.Int32
}

func (c *lineCounter) Write(line []byte) (int, error) {
	if strings.Contains(string(line), c.text) {
		c.n.Add(1)
	}
	return len(line), nil
}

func TestSplitBrainIsLoggedAtOnceAfterAnOutage(t *testing.T) {
	inWorld(t, idDoor, func(t *testing.T, w *world) {
		lines := &lineCounter{text: volume.ErrDiverged.Error()}
		w.door.cfg.Logger = slog.New(slog.NewTextHandler(lines, nil))
		c := w.open(true)
		w.locked(func() { w.refuse = map[record.ServerID]error{idA: nbd.ErrHang, idB: nbd.ErrHang} })
		c.upstream.Load().Abort(errSilent)
		w.expect(10 * time.Second)
		w.locked(func() { w.refuse[idB] = volume.ErrDiverged })
		w.expect(10 * time.Second)
		if n := lines.n.Load(); n != 1 {
			t.Errorf("got %d lines, want 1", n)
		}
	})
}
