package standby_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
)

func hasStopped(metadata *directory.Metadata) bool {
	return slices.ContainsFunc(backupmeta.Follows(metadata), func(policy backupmeta.Follow) bool { return policy.Stopped })
}

// followNothing makes site b follow the archive, with a pattern that needs no standby.
func (w *world) followNothing() { w.b.follow(client.FollowRequest{Patterns: []string{"none"}}) }

// withArchive runs f once site a has archived a volume.
func withArchive(t *testing.T, n int, f func(w *world, b *site)) {
	inWorld(t, 1, n, func(w *world) {
		w.a.create("db", 1<<20)
		w.a.put("db", 1, 0)
		w.a.awaitArchived("db")
		f(w, w.b)
	})
}

// Bug: both commands stored the same version, and the stop won the tie.
func TestStopThatMissedItsMajorityLosesToALaterFollow(t *testing.T) {
	withArchive(t, 3, func(w *world, b *site) {
		w.followNothing()
		heal := b.CutDirectory(0, hasStopped)
		_, err := b.Operator(0).Follow(w.t.Context(), client.FollowRequest{Stop: true})
		if err == nil || client.IsRefusal(err) || !hasStopped(b.Servers[0].Directory().Metadata()) {
			w.t.Fatalf("got %v, want an unknown outcome, and a stop on the acting server", err)
		}
		b.Kill(0)
		time.Sleep(time.Minute) // for another server to act
		w.followNothing()
		heal()
		b.Start(0)
		time.Sleep(time.Minute) // for the exchanges
		for _, s := range b.Servers {
			if hasStopped(s.Directory().Metadata()) {
				w.t.Errorf("%s has stopped following", s.ID())
			}
		}
	})
}

func TestStopFindsAPolicyThatTheActingServerHasMissed(t *testing.T) {
	withArchive(t, 3, func(w *world, b *site) {
		missed := backupmeta.Follow{ID: "x", URL: "memory", Version: 1}.Entry()
		for _, s := range b.Servers[1:] {
			b.must(nil, s.Directory().Merge(s.ID(), []directory.Entry{missed}))
		}
		b.must(b.Operator(0).Follow(w.t.Context(), client.FollowRequest{Stop: true}))
		if !hasStopped(b.Servers[0].Directory().Metadata()) {
			w.t.Error("the policy is not stopped")
		}
	})
}

func TestOneOfTwoServersChangesAPolicyOnlyByForce(t *testing.T) {
	withArchive(t, 2, func(w *world, b *site) {
		w.followNothing()
		b.Kill(1)
		time.Sleep(time.Minute) // for the link to end
		for _, q := range []client.FollowRequest{{URL: "memory", Patterns: []string{"other"}}, {Stop: true}} {
			for _, q.DryRun = range []bool{true, false} {
				q.NoMajority = false
				if _, err := b.operator().Follow(w.t.Context(), q); !client.IsRefusal(err) {
					w.t.Errorf("%+v: got %v, want a refusal", q, err)
				}
				q.NoMajority = true
				b.must(b.operator().Follow(w.t.Context(), q))
			}
		}
	})
}

func TestFollowNamesTheArchiveAsTheCauseIfAServerCannotReadIt(t *testing.T) {
	withArchive(t, 3, func(w *world, b *site) {
		for _, srv := range b.running() {
			srv.Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
				if call.Path == "/peer/standby/probe" {
					return errors.New("access denied")
				}
				return serve()
			})
		}
		if _, err := b.operator().Follow(w.t.Context(), client.FollowRequest{URL: "memory"}); client.CauseOf(err) != client.CauseArchive {
			w.t.Errorf("got %v with the cause %q", err, client.CauseOf(err))
		}
	})
}

// Bug: a stop that lost its majority midway had stopped only some of the policies.
func TestStopChangesAllPoliciesInOneStep(t *testing.T) {
	withArchive(t, 3, func(w *world, b *site) {
		d := b.Servers[0].Directory()
		ids := []string{"x", "y"}
		for _, id := range ids {
			policy := backupmeta.Follow{ID: id, URL: "memory", Version: 1, Patterns: []string{"none"}}
			b.must(nil, d.Commit(w.t.Context(), false, policy.Entry()))
		}
		heal := b.CutDirectory(0, hasStopped)
		defer heal()
		if _, err := b.Operator(0).Follow(w.t.Context(), client.FollowRequest{Stop: true}); err == nil || client.IsRefusal(err) {
			w.t.Fatalf("got %v, want an unknown outcome", err)
		}
		for _, id := range ids {
			if policy, _ := backupmeta.FollowIn(d.Metadata(), id); !policy.Stopped {
				w.t.Errorf("policy %s is not stopped", id)
			}
		}
	})
}
