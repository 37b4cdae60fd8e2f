package trust

import (
	"context"
	"crypto/x509"
	"errors"
	"log/slog"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/serial"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/blockrepl/blockrepl/journal/record"
)

var a, b = record.MustServerID("a"), record.MustServerID("b")

// table is the directory of server a, whose peers have the entries in missed.
type table struct {
	now      atomic.Pointer[directory.Metadata]
	changed  func()
	missed   []directory.Entry
	informed bool
	linked   time.Time // from when on a majority answers
}

func (d *table) Metadata() *directory.Metadata { return d.now.Load() }
func (d *table) Watch(wake func())             { d.changed = wake }
func (d *table) Merged() bool                  { return true }
func (d *table) Informed() bool                { return d.informed }
func (d *table) Voters() []record.ServerID     { return []record.ServerID{a} }

func (d *table) Put(entries ...directory.Entry) error {
	next, _ := d.Metadata().Merge(entries...)
	d.now.Store(next)
	d.changed()
	return nil
}

func (d *table) Commit(_ context.Context, _ bool, entries ...directory.Entry) error {
	return d.Put(entries...)
}

func (d *table) Refresh(context.Context, []directory.Key, ...string) error {
	if time.Now().Before(d.linked) {
		return errors.New("no majority")
	}
	return d.Put(d.missed...)
}

func (d *table) CatchUp(ctx context.Context, _ bool) error { return d.Refresh(ctx, nil) }

// answering returns the relay of server a. Each of its peers serves rt with f.
func answering[Request, Answer any](rt relay.Route[Request, Answer], f func(record.ServerID) Answer) *relay.Relay {
	return relay.New(relay.Config{Self: a, Carry: func(ctx context.Context, to record.ServerID, deliver func(context.Context, *relay.Relay)) error {
		peer := relay.New(relay.Config{Self: to})
		rt.Serve(peer, func(context.Context, Request) (Answer, error) { return f(to), nil })
		deliver(ctx, peer)
		return nil
	}})
}

func seen(id record.ServerID, linked bool) (s directory.Seen) {
	s.ID = id
	if linked {
		s.Session = 1
	}
	return s
}

func idleJobs() *jobs.Runner { return jobs.New(slog.New(slog.DiscardHandler)) }

// newGuard returns the guard of server a. It has a linked peer for each of skews, whose clock is that far ahead.
func newGuard(t *testing.T, skews ...time.Duration) (*Guard, *table) {
	var peers directory.View
	ahead := map[record.ServerID]time.Duration{}
	for i, skew := range skews {
		id := record.MustServerID(string(rune('b' + i)))
		peers, ahead[id] = append(peers, seen(id, true)), skew
	}
	links := answering(clockRoute, func(id record.ServerID) time.Time { return time.Now().Add(ahead[id]) })
	d, began := new(table), time.Now()
	runner := idleJobs()
	t.Cleanup(runner.Stop)
	d.now.Store(new(directory.Metadata))
	uptime := func() time.Duration { return time.Since(began) }
	clocks := NewClocks(ClockOptions{ID: a, Jobs: runner, Relay: links, Peers: func() directory.View { return peers }, Wall: time.Now, Clock: uptime, Emit: func(client.StateChange) {}})
	g := New(Options{Directory: d, Clocks: clocks, Logger: slog.New(slog.DiscardHandler)})
	runner.Start()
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
		_ = d.Put(directory.Revocation{Name: "db", Until: time.Now()}.Entry())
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
		d.linked, d.missed = began.Add(time.Second), []directory.Entry{directory.Revocation{Name: "db", Until: began}.Entry()}
		if g.Admit(t.Context(), issued("client", "db", -time.Hour)) == nil {
			t.Error("a certificate that was revoked while the server was down is admitted")
		}
		d.linked = began.Add(time.Hour)
		web := issued("client", "web", -time.Hour)
		if err := g.Admit(t.Context(), web); !errors.Is(err, ErrUninformed) || time.Since(began) > startWait {
			t.Errorf("a server that is alone since its start: %v after %v", err, time.Since(began))
		}
		if err := g.Admit(t.Context(), issued("server", "b", -time.Hour)); err != nil {
			t.Errorf("a server's certificate cannot be renewed: %v", err)
		}
		d.informed = true
		if err := g.Admit(t.Context(), web); err != nil {
			t.Errorf("a server that has lost its majority: %v", err)
		}
	})
}

func TestRetiredServerStaysOutWhenItsIDIsUsedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, d := newGuard(t)
		old, next := issued("server", "b", -time.Millisecond), issued("server", "b", 0)
		_ = d.Put(directory.Server{ID: b, Standing: directory.Standing{Change: 1, State: directory.Retired}}.Entry())
		if g.Check(old) == nil {
			t.Error("a retired server is accepted")
		}
		if err := g.Invite(t.Context(), next); err != nil {
			t.Fatal(err)
		}
		_ = d.Put(directory.Server{ID: b, Standing: directory.Standing{Change: 2}}.Entry())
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
		if err := errors.Join(g.JoinDoor(t.Context(), b, wide, "", false), g.JoinDoor(t.Context(), b, narrow, "", false), g.Check(narrow)); err != nil {
			t.Fatal(err)
		}
		if g.Check(wide) == nil || g.JoinDoor(t.Context(), b, wide, "", false) == nil {
			t.Error("the older certificate is accepted")
		}
		if _, err := g.Revoke(t.Context(), &client.RevokeRequest{Name: "b"}); err != nil || g.Check(narrow) == nil {
			t.Errorf("a revocation by name misses the door: %v", err)
		}
	})
}

const year = 365 * 24 * time.Hour

func TestOneWrongClockNeitherLocksANameOutNorMissesIt(t *testing.T) {
	for _, skew := range []time.Duration{-year, year} {
		synctest.Test(t, func(t *testing.T) {
			g, _ := newGuard(t, skew, skew)
			if _, err := g.Revoke(t.Context(), &client.RevokeRequest{Name: "db", Now: time.Now()}); err != nil {
				t.Fatal(err)
			}
			if old, next := g.Check(issued("client", "db", skew-time.Minute)), g.Check(issued("client", "db", skew+time.Minute)); old == nil || next != nil {
				t.Errorf("the peers are %v ahead; the old certificate: %v; the next: %v", skew, old, next)
			}
			if err := g.Invite(t.Context(), issued("server", "b", 0)); (err != nil) != (skew < 0) {
				t.Errorf("the peers are %v ahead; an invitation: %v", skew, err)
			}
		})
	}
}

func TestTwoClocksThatDisagreeRevokeOnlyByForce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _ := newGuard(t, year)
		db := issued("client", "db", year-time.Minute)
		if _, err := g.Revoke(t.Context(), &client.RevokeRequest{Name: "db"}); err == nil || g.Check(db) != nil {
			t.Errorf("without force: %v", err)
		}
		if _, err := g.Revoke(t.Context(), &client.RevokeRequest{Name: "db", NoMajority: true, IgnoreClocks: true}); err != nil || g.Check(db) == nil {
			t.Errorf("with force: %v", err)
		}
	})
}

func TestMachineThatWasRenewedAfterTheInvitationIsReplacedToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, d := newGuard(t, 0)
		next, renewed := issued("server", "b", -time.Minute), issued("server", "b", 0)
		_ = d.Put(g.credential(b, record.Incarnation{1}, renewed).Entry())
		if err := errors.Join(g.Replace(t.Context(), next), g.Check(next)); err != nil {
			t.Fatal(err)
		}
		if e, refused := errors.AsType[*RefusedError](g.Check(renewed)); !refused || strings.Contains(e.Next(), "--server") {
			t.Errorf("the old machine is accepted, or is advised to displace the new one: %v", e)
		}

		w, narrow, wide := record.MustServerID("w"), issued(doorRole, "w", -time.Minute), issued(doorRole, "w", 0)
		err := errors.Join(g.JoinDoor(t.Context(), w, issued(doorRole, "w", -time.Hour), "", false), g.RenewDoor(t.Context(), w, wide),
			g.JoinDoor(t.Context(), w, narrow, "", false), g.Check(narrow))
		if err != nil || g.Check(wide) == nil {
			t.Errorf("the door keeps its wider certificate: %v", err)
		}
	})
}

func TestInvitationAloneLeavesALimitedDoorOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _ := newGuard(t)
		door, server := issued(doorRole, "b", -time.Hour), issued("server", "b", 0)
		if err := errors.Join(g.JoinDoor(t.Context(), b, door, "", false), g.Invite(t.Context(), server), g.Check(door)); err != nil {
			t.Error(err)
		}
		if err := g.Replace(t.Context(), server); err != nil || g.Check(door) == nil {
			t.Errorf("the door is accepted after the server has joined: %v", err)
		}
	})
}

func TestSilentDoorIsListedOnceItsCertificateEndsSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _ := newGuard(t)
		door := issued(doorRole, "b", 0)
		door.NotBefore, door.NotAfter = time.Now(), time.Now().Add(year)
		if err := g.JoinDoor(t.Context(), b, door, "", false); err != nil || len(g.AddSilentDoors(nil)) > 0 {
			t.Fatalf("a door with a valid certificate is listed: %v", err)
		}
		time.Sleep(year - 24*time.Hour)
		if notes := wording.CertificateNotes(g.AddSilentDoors(nil)); len(notes) != 1 || notes[0].State != client.CertificateDue {
			t.Errorf("got the notes %+v", notes)
		}
		if found := g.AddSilentDoors(nil)[0].Findings; len(found) != 1 || found[0].Next.Steps[1].If != "b is gone for good" {
			t.Errorf("got %+v, want one finding, whose second step names its fact", found)
		}
		if list := g.AddSilentDoors([]client.ServerStatus{{Server: "b", Answers: true}}); len(list) != 1 {
			t.Errorf("a door that runs is listed twice: %+v", list)
		}
	})
}

func TestLimitedDoorRefusesARetiredServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, d := newGuard(t)
		door, atDoor := newGuard(t)
		old := issued("server", "b", -time.Hour)
		_ = d.Put(g.credential(b, record.Incarnation{1}, old).Entry(), directory.Server{ID: b, Standing: directory.Standing{Change: 1, State: directory.Retired}}.Entry())
		for _, r := range g.RevokedForDoors() {
			_ = atDoor.Put(r.Entry())
		}
		if was, next := door.Check(old), door.Check(issued("server", "b", 0)); was == nil || next != nil {
			t.Errorf("the retired machine: %v; the next with its id: %v", was, next)
		}
	})
}
