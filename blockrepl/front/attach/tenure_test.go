package attach

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// program returns a fresh attachment for the client db1 that logs to out.
func (r *testServer) program(out io.Writer) *attachment {
	a := &attachment{device: nbdDevice{path: "/dev/nbd0"}, Options: Options{Volume: "vol0", Servers: []client.Addr{r.addr}, Client: "db1", Out: out}}
	a.setTenure(client.NewTenure(false))
	return a
}

// writeAs opens an export, writes a sector and leaves.
func (r *testServer) writeAs(export string) {
	r.t.Helper()
	conn, err := dialNBD(r.t.Context(), r.addr, "", export, time.Second)
	if err != nil {
		r.t.Fatal(err)
	}
	defer conn.sockets.close()
	if err := writeSector(conn.sockets[0], 0); err != nil {
		r.t.Fatal(err)
	}
}

// ahead writes with a token from a clock that is d ahead.
func (r *testServer) ahead(d time.Duration) {
	r.t.Helper()
	r.writeAs(fmt.Sprintf("vol0?client=db1&token=%d", time.Now().Add(d).UnixNano()))
}

// Connections used to be accepted and then closed at their first write, for a year.
func TestAttachSurvivesAClockThatWasAYearAhead(t *testing.T) {
	r := startServer(t)
	r.ahead(365 * 24 * time.Hour)
	for range 2 { // again and again
		var out bytes.Buffer
		a := r.program(&out)
		for range 2 { // and when it reconnects
			conn, err := a.dialAny(t.Context(), true)
			if err != nil {
				t.Fatal(err)
			}
			if err := writeSector(conn.sockets[0], 0); err != nil {
				t.Errorf("write after the clock was set back: %v", err)
			}
			conn.sockets.close()
		}
		if !strings.Contains(out.String(), "so a clock was ahead") {
			t.Errorf("the program says %q, want that a clock was ahead", out.String())
		}
	}
}

// Two programs of one name took the volume from each other again and again.
func TestAttachEndsWhenANewerNamesakeWrites(t *testing.T) {
	r := startServer(t)
	var last *fakeKernel
	var older *program
	for _, tt := range []struct{ mounted, want string }{
		{},
		{"", "lost vol0: another client of this name attached the volume later, or it was rolled back"},
		{"36 35 0:0 / /srv rw - ext4 /dev/x rw\n", "requests to it wait: another client of this name attached the volume later, or it was rolled back"},
	} {
		k := newFakeKernel(t)
		p := k.attach(false, r.addr)
		p.awaitLine("is vol0")
		if err := k.write(0); err != nil {
			t.Fatal(err)
		}
		if older != nil {
			if tt.mounted != "" {
				last.put("proc/1/mountinfo", tt.mounted)
				last.others(func() { last.openers = 1 })
			}
			last.die() // the server has closed its connection
			if code, text := older.wait(); code != term.ExitRefused || !strings.Contains(text, tt.want) || last.device().attached() != (tt.mounted != "") {
				t.Errorf("the older program: exit %d, %q, attached %v; want exit %d, %q", code, text, last.device().attached(), term.ExitRefused, tt.want)
			}
			if err := k.write(0); err != nil {
				t.Errorf("the newer program has lost the volume, too: %v", err)
			}
		}
		last, older = k, p
	}
}

// lineWaiter delivers output line by line.
type lineWaiter struct{ lines chan string }

func (w *lineWaiter) Write(b []byte) (int, error) {
	for line := range strings.Lines(string(b)) {
		w.lines <- line
	}
	return len(b), nil
}

// Bug: the old host sent its takeover again, or waited until the new one had left, or was simply started again.
func TestDeviceThatWasTakenOverNeverGetsAConnectionAgain(t *testing.T) {
	withTakeover := func(a *attachment) { a.Takeover = true }
	for _, tt := range []struct{ successor, want string }{
		{"vol0?client=db2&takeover", `client "db2" has attached the volume since`},
		{"vol0?client=db1&takeover", "another client of this name attached the volume later"},
	} {
		r, k := startServer(t), newFakeKernel(t)
		p := k.attachAs(withTakeover, false, r.addr)
		p.awaitLine("is vol0")
		k.put("proc/1/mountinfo", "36 35 0:0 / /srv rw - ext4 /dev/x rw\n")
		k.others(func() { k.openers = 1 })
		next, err := dialNBD(t.Context(), r.addr, "", tt.successor, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		next.sockets.close() // it has not written
		if err := k.write(0); err == nil {
			t.Errorf("%s: the first device has written after the takeover", tt.successor)
		}
		k.die()
		for _, when := range []string{"at its reconnect", "after a restart"} {
			if when == "after a restart" {
				p = k.attachAs(withTakeover, false, r.addr)
			}
			if code, text := p.wait(); code != term.ExitRefused || !strings.Contains(text, "lost vol0, and requests to it wait: "+tt.want) {
				t.Errorf("%s, %s: exit %d, %q", tt.successor, when, code, text)
			}
		}
		k.others(func() {
			if k.sockets != 1 {
				t.Errorf("%s: the kernel took %d connections, want the first one only", tt.successor, k.sockets)
			}
		})
	}
}

// A takeover cannot be undone, so it must not precede a failure that was foreseeable.
func TestTakeoverIsNotSentForADeviceInUse(t *testing.T) {
	r, holder, k := startServer(t), newFakeKernel(t), newFakeKernel(t)
	holder.attach(false, r.addr).awaitLine("is vol0")
	if err := holder.write(0); err != nil {
		t.Fatal(err)
	}
	k.put("proc/1/mountinfo", "36 35 0:0 / /srv rw - ext4 /dev/x rw\n")
	k.others(func() { k.openers = 1 })
	k.attachAs(func(a *attachment) { a.Client, a.Takeover = "db2", true }, true, r.addr).awaitLine("still in use")
	k.attach(true, r.addr).awaitLine("still in use") // under the holder's name
	if err := holder.write(0); err != nil {
		t.Errorf("the holder has lost the volume: %v", err)
	}
}

// Each failed attempt used to raise the token of the probe, so a client that was cut off took the volume back.
func TestIsolatedAttachYieldsToANewerOne(t *testing.T) {
	r := startServer(t)
	older := r.program(io.Discard)
	conn, err := older.dialAny(t.Context(), true)
	if err != nil {
		t.Fatal(err)
	}
	conn.sockets.close()
	r.ahead(time.Second)
	if _, err := older.dial(t.Context(), client.Addr("unix:"+t.TempDir()+"/none")); err == nil {
		t.Fatal("connected to a server that does not exist")
	}
	if _, err := older.dialAny(t.Context(), true); !errors.Is(err, client.ErrReplaced) {
		t.Errorf("got %v, want ErrReplaced", err)
	}
}

func TestAttachWithAnIDRefusesANamesake(t *testing.T) {
	a := startServer(t).program(io.Discard)
	a.ID = "0f8fad5b-d9cb-469f-a165-70867728950e"
	if _, err := a.dialAny(t.Context(), true); err == nil || !strings.Contains(err.Error(), "no such volume") {
		t.Errorf("got %v, want no such volume", err)
	}
}

// Bug: the servers took the second command for the first one's restart, and the mounted device hung.
func TestSecondDeviceOfOneClientIsRefused(t *testing.T) {
	const tenure = tenureSeparator + "tenure 1 token 5 since 2"
	r := startServer(t)
	first := r.program(io.Discard)
	conn, err := first.dialAny(t.Context(), true)
	if err != nil {
		t.Fatal(err)
	}
	conn.sockets.close()
	id, servers := " id "+first.volumeID(), Options{Servers: first.Servers}
	for _, c := range []struct {
		other   string
		o       Options
		refused bool
	}{
		{"blockrepl:vol0:host" + tenure, Options{}, true},
		{backendSeveral + "4:vol0:host" + tenure, Options{}, true},
		{"blockrepl:vol0:host" + tenure, Options{Takeover: true}, false},
		{"blockrepl:vol0:host" + tenure, Options{ReadOnly: true}, false},
		{"blockrepl:vol0:host" + tenure, Options{At: "monday"}, false},
		{"blockrepl:vol0:host", Options{}, false}, // it only reads
		{"blockrepl:vol1:host" + tenure, Options{}, false},
		{"blockrepl:vol0:other" + tenure, Options{}, false},
		{"blockrepl:former:host" + tenure + id, servers, true},
		{"blockrepl:former:host" + tenureSeparator + id, servers, false}, // it only reads
		{"blockrepl:former:other" + tenure + id, servers, false},
		{"blockrepl:vol0?at=monday:host" + tenureSeparator + "7" + id, servers, false},
		{"blockrepl:vol1:host" + tenure + " id 0f8fad5b-d9cb-469f-a165-70867728950e", servers, false},
	} {
		c.o.Volume, c.o.Client = "vol0", "host"
		err := (&attachment{Options: c.o}).checkOnlyWriter(t.Context(), map[string]string{"/dev/nbd0": c.other}, func(nbdDevice) bool { return true })
		if (err != nil) != c.refused {
			t.Errorf("beside %q, with %+v: got %v", c.other, c.o, err)
		}
	}
}

// Bug: a mounted device wrote into the next volume of its name.
func TestDeviceNeverReachesTheNextVolumeOfItsName(t *testing.T) {
	r := startServer(t)
	create := func() {
		if _, err := r.admin().Create(t.Context(), "db", client.CreateRequest{SizeBytes: 1 << 20}); err != nil {
			t.Fatal(err)
		}
	}
	create()
	running, restarted := r.program(io.Discard), r.program(io.Discard)
	running.Volume, restarted.Volume = "db", "db"
	conn, err := running.dialAny(t.Context(), true)
	if err != nil {
		t.Fatal(err)
	}
	conn.sockets.close()
	running.saveTenure()
	restarted.savedTenure = running.savedTenure
	restarted.inherit()
	if got, want := restarted.tenure.Save(), running.tenure.Save(); got != want {
		t.Errorf("inherited %q, want %q", got, want)
	}
	if _, err := r.admin().Remove(t.Context(), "db", client.RemoveRequest{Disconnect: true, AcceptLoss: true}); err != nil {
		t.Fatal(err)
	}
	create()
	for name, a := range map[string]*attachment{"running": running, "restarted": restarted} {
		if _, err := a.dialAny(t.Context(), true); err == nil || !strings.Contains(err.Error(), "no such volume") {
			t.Errorf("the %s command: got %v, want no such volume", name, err)
		}
	}
}
