package recovery_test

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// withOnlyAnImage runs body once the only server of the volume v, c, has lost its data directory.
func withOnlyAnImage(t *testing.T, servers int, body func(t *testing.T, l *lab)) {
	inLab(t, servers, func(t *testing.T, l *lab) {
		l.create(client.CreateRequest{}, "c")
		l.reinstall(c)
		time.Sleep(15 * time.Second)
		body(t, l)
	})
}

// beforeAdding calls f whenever server c is about to add a new volume. An error of f fails the creation.
func (l *lab) beforeAdding(f func() error) {
	l.Servers[c].Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
		if call.Path == "/peer/lifecycle-add" {
			if err := f(); err != nil {
				return err
			}
		}
		return serve()
	})
}

// Bug: the command ended with a refusal, although it had removed the predecessor.
func TestRecoveryThatFailsHalfwayIsIncomplete(t *testing.T) {
	withOnlyAnImage(t, 3, func(t *testing.T, l *lab) {
		l.beforeAdding(func() error { return errors.New("not now") })
		if _, err := l.operator().Recover(t.Context(), client.RecoverRequest{Volume: "v"}); client.OutcomeOf(err) != client.OutcomeIncomplete {
			t.Errorf("got %s (%v), want incomplete", client.OutcomeOf(err), err)
		}
		l.beforeAdding(func() error { return nil })
		l.recover(client.RecoverRequest{Volume: "v"})
		l.holds("v", c)
	})
}

// Bug: half of the servers were enough to remove the predecessor, but not to create its successor.
func TestRecoveryWithoutAMajorityChangesNothing(t *testing.T) {
	withOnlyAnImage(t, 4, func(t *testing.T, l *lab) {
		l.Kill(b)
		l.Kill(d)
		time.Sleep(15 * time.Second)
		_, err := l.operator().Recover(t.Context(), client.RecoverRequest{Volume: "v"})
		if holders := l.Servers[c].Directory().Metadata().Holders("v"); !client.IsRefusal(err) || len(holders) != 1 || holders[0].IsRemoved() {
			t.Errorf("got %v, and the name belongs to %+v", err, holders)
		}
	})
}

// Bug: the second command took the image from the first, which had the name. So both failed.
func TestOneOfTwoRecoveriesSucceeds(t *testing.T) {
	withOnlyAnImage(t, 3, func(t *testing.T, l *lab) {
		l.beforeAdding(func() error { time.Sleep(200 * time.Millisecond); return nil })
		second := make(chan error, 1)
		time.AfterFunc(100*time.Millisecond, func() {
			_, err := l.Operator(b).Recover(t.Context(), client.RecoverRequest{Volume: "v"})
			second <- err
		})
		l.recover(client.RecoverRequest{Volume: "v"})
		if err := <-second; !client.IsRefusal(err) {
			t.Errorf("the second command ends with %v, want a refusal", err)
		}
		l.holds("v", c)
	})
}

// Bug: a removed volume came back as unreachable, and `volume recover --all` revived it from the outdated image.
func TestSpareImageDoesNotReviveARemovedVolume(t *testing.T) {
	inLab(t, 4, func(t *testing.T, l *lab) {
		l.create(client.CreateRequest{}, "a", "b", "c", "d")
		l.Kill(c)
		l.is("v", client.StateDegraded)
		l.Must(servertest.Command[client.MemberReport](t.Context(), l.Servers[a].Volume("v"), "member", `{"server":"c","yes":true}`))
		l.is("v", client.StateHealthy)
		l.reinstall(a, b, c, d)
		l.is("v", client.StateUnreachable)
		l.recover(client.RecoverRequest{Volume: "v"})
		l.holds("v", a, b)
		l.Must(l.operator().Remove(t.Context(), "v", client.RemoveRequest{}))
		l.stays(c)
		if v := l.status().ClusterVolume("v"); v != nil {
			t.Errorf("the removed volume is %s: %s", v.State, v.Reason)
		}
	})
}

// Bug: while the server with the wanted image was down, the command succeeded with the data of an earlier volume.
func TestRemovedNamesakeIsNotRecoveredWhileAServerIsDown(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		l.create(client.CreateRequest{}, "a")
		l.Must(l.operator().Remove(t.Context(), "v", client.RemoveRequest{}))
		l.Must(l.operator().Create(t.Context(), "v", client.CreateRequest{SizeBytes: size, Servers: []string{"c"}}))
		l.write(c, "v", 0, bytes.Repeat([]byte("new!"), size/4))
		l.is("v", client.StateHealthy)
		l.reinstall(a, b, c)
		time.Sleep(15 * time.Second)
		l.Kill(c)
		l.refuses(client.RecoverRequest{Volume: "v"}, "may have a later volume")
		l.Start(c)
		time.Sleep(15 * time.Second)
		l.recover(client.RecoverRequest{Volume: "v"})
		l.holds("v", c)
	})
}
