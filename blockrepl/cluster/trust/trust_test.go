package trust

import (
	"context"
	"crypto/x509"
	"errors"
	"log/slog"
	"net/url"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/serial"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	core "github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

var a, b = record.MustServerID("a"), record.MustServerID("b")

// table is the directory of server a, whose peers have the entries in missed.
type table struct {
	now     atomic.Pointer[core.Table]
	changed chan struct{}
	missed  []core.Entry
	linked  time.Time // from when on a majority answers
}

func (d *table) Table() *core.Table        { return d.now.Load() }
func (d *table) Changed() <-chan struct{}  { return d.changed }
func (d *table) Merged() bool              { return true }
func (d *table) Voters() []record.ServerID { return []record.ServerID{a} }

func (d *table) Put(entries ...core.Entry) error {
	next, _ := d.Table().Merge(entries...)
	d.now.Store(next)
	select {
	case d.changed <- struct{}{}:
	default:
	}
	return nil
}

func (d *table) Commit(_ context.Context, _ bool, entries ...core.Entry) error {
	return d.Put(entries...)
}

func (d *table) Refresh(context.Context, []core.Key, ...string) error {
	if time.Now().Before(d.linked) {
		return errors.New("no majority")
	}
	return d.Put(d.missed...)
}

func newGuard(t *testing.T) (*Guard, *table) {
	d, began := &table{changed: make(chan struct{}, 1)}, time.Now()
	d.now.Store(new(core.Table))
	g := New(Options{ID: a, Directory: d, Peers: func() []Peer { return nil }, Emit: func(client.StateChange) {}, Wall: time.Now,
		Clock: func() time.Duration { return time.Since(began) }, Logger: slog.New(slog.DiscardHandler)})
	go g.Run(t.Context())
	return g, d
}

func issued(role, name string, after time.Duration) *x509.Certificate {
	return &x509.Certificate{SerialNumber: serial.New(time.Now().Add(after)), URIs: []*url.URL{client.Holder{Cluster: "lab", Role: role, Name: name}.URL()}}
}

func TestRevocationClosesOnlyItsHoldersConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, d := newGuard(t)
		var open, ended, other, late atomic.Int32
		db := issued("client", "db", -time.Hour)
		g.Track(db, func(error) { open.Add(1) })
		g.Track(db, func(error) { ended.Add(1) })()
		g.Track(issued("client", "web", -time.Hour), func(error) { other.Add(1) })
		_ = d.Put(core.Revocation{Name: "db", Until: time.Now()}.Entry())
		synctest.Wait()
		g.Track(db, func(error) { late.Add(1) })
		if got := [...]int32{open.Load(), late.Load(), ended.Load(), other.Load()}; got != [...]int32{1, 1, 0, 0} {
			t.Errorf("open, late, ended and other connections were closed %v times", got)
		}
	})
}

func TestStartedServerAsksBeforeItAdmits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, d := newGuard(t)
		began := time.Now()
		d.linked, d.missed = began.Add(time.Second), []core.Entry{core.Revocation{Name: "db", Until: began}.Entry()}
		if g.Admit(t.Context(), issued("client", "db", -time.Hour)) == nil {
			t.Error("a certificate that was revoked while the server was down is admitted")
		}
		d.linked = began.Add(time.Hour)
		if err := g.Admit(t.Context(), issued("client", "web", -time.Hour)); err != nil || time.Since(began) > startWait {
			t.Errorf("a server that is alone: %v after %v", err, time.Since(began))
		}
	})
}

func TestRetiredServerStaysOutWhenItsIDIsUsedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, d := newGuard(t)
		old, next := issued("server", "b", -time.Millisecond), issued("server", "b", 0)
		_ = d.Put(core.Server{ID: b, Standing: core.Standing{Change: 1, State: core.Retired}}.Entry())
		if g.Check(old) == nil {
			t.Error("a retired server is accepted")
		}
		if err := g.Invite(t.Context(), next); err != nil {
			t.Fatal(err)
		}
		_ = d.Put(core.Server{ID: b, Standing: core.Standing{Change: 2}}.Entry())
		if g.Check(old) == nil || g.Check(next) != nil {
			t.Errorf("the old machine: %v; the new one: %v", g.Check(old), g.Check(next))
		}
	})
}

func TestRevocationCoversACertificateFromAClockThatIsAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, d := newGuard(t)
		server, db, web := issued("server", "b", 48*time.Hour), issued("client", "db", 48*time.Hour), issued("client", "web", time.Minute)
		_ = d.Put(g.credential(b, record.Incarnation{1}, server).Entry())
		g.Track(db, func(error) {})
		for name, c := range map[string]*x509.Certificate{"b": server, "db": db, "web": web} {
			if _, err := g.Revoke(t.Context(), &client.RevokeRequest{Name: name, Now: time.Now().Add(2 * time.Minute)}); err != nil || g.Check(c) == nil {
				t.Errorf("%s is still accepted: %v", name, err)
			}
		}
	})
}

func TestLimitedDoorThatJoinsAgainLosesItsOlderCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _ := newGuard(t)
		wide, narrow := issued(doorRole, "b", -time.Hour), issued(doorRole, "b", -time.Minute)
		if err := errors.Join(g.JoinDoor(t.Context(), b, wide, false), g.JoinDoor(t.Context(), b, narrow, false), g.Check(narrow)); err != nil {
			t.Fatal(err)
		}
		if g.Check(wide) == nil || g.JoinDoor(t.Context(), b, wide, false) == nil {
			t.Error("the older certificate is accepted")
		}
		if _, err := g.Revoke(t.Context(), &client.RevokeRequest{Name: "b"}); err != nil || g.Check(narrow) == nil {
			t.Errorf("a revocation by name misses the door: %v", err)
		}
	})
}
