package attach

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
)

// program returns a fresh attachment for the client db1 that logs to out.
func (r *testServer) program(out io.Writer) *attachment {
	return &attachment{device: nbdDevice{path: "/dev/nbd0"}, Options: Options{Volume: "vol0", Servers: []client.Addr{r.addr}, Client: "db1", Out: out}}
}

// ahead writes with a token from a clock that is d ahead.
func (r *testServer) ahead(d time.Duration) {
	r.t.Helper()
	a := r.program(io.Discard)
	a.token = uint64(time.Now().Add(d).UnixNano())
	conn, err := a.dialAny(r.t.Context(), true)
	if err != nil {
		r.t.Fatal(err)
	}
	defer conn.sockets.close()
	if err := writeSector(conn.sockets[0], 0); err != nil {
		r.t.Fatal(err)
	}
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

func TestImplausibleTokensAreNotRaised(t *testing.T) {
	refusal := func(name string, newest uint64) string {
		return fmt.Sprintf(client.OldTokenText+", with which client %q has written already", 5, newest, name)
	}
	for _, tt := range []struct {
		text string
		want uint64 // at least; 0: not raised
	}{
		{refusal("token 7 is older than 8", 900), 900},
		{refusal("db1", math.MaxInt64), math.MaxInt64},
		{refusal("db1", math.MaxInt64+1), 0},
		{"not permitted: token 5 is older than 900, with", 900},
		{"token 5 is older than 4", 0},
		{"token 5 is older than 99999999999999999999", 0},
		{"token 5 is older than", 0},
		{"not permitted: unknown option \"token 5\"", 0},
		{"", 0},
	} {
		a := &attachment{token: 5, Options: Options{Out: io.Discard}}
		var err error
		if old := client.ReadOldToken(tt.text); old != nil {
			err = old
		}
		if raised := a.raiseToken(err); raised != (tt.want > 0) || a.token <= tt.want {
			t.Errorf("%q: raised %v to %d, want above %d", tt.text, raised, a.token, tt.want)
		}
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
	r.ahead(0)
	if _, err := older.dial(t.Context(), client.Addr("unix:"+t.TempDir()+"/none")); err == nil {
		t.Fatal("connected to a server that does not exist")
	}
	if _, err := older.dialAny(t.Context(), true); !errors.Is(err, errReplaced) {
		t.Errorf("got %v, want errReplaced", err)
	}
}

func TestAttachWithAnIDRefusesANamesake(t *testing.T) {
	a := startServer(t).program(io.Discard)
	a.ID = "0f8fad5b-d9cb-469f-a165-70867728950e"
	if _, err := a.dialAny(t.Context(), true); err == nil || !strings.Contains(err.Error(), "no such volume") {
		t.Errorf("got %v, want no such volume", err)
	}
}
