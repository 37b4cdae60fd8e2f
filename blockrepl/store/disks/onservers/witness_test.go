package disks_test

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// appoint gives a another role in the volume "hit".
func (l *lab) appoint(role string) error {
	master := l.Servers[l.status(1, "hit").Master[0]-'a']
	_, err := servertest.Command[client.MemberReport](l.T.Context(), master.Volume("hit"), "member", `{"server":"a","role":"`+role+`"}`)
	return err
}

// withOldImage is two, after which b leads "hit", and a is its witness.
func (l *lab) withOldImage(healAfter time.Duration) (hit, other string) {
	hit, other = l.two(healAfter)
	l.Must(servertest.Command[any](l.T.Context(), l.Servers[1].Volume("hit"), "promote", `{}`))
	l.healthy("hit")
	l.Must(nil, l.appoint(client.RoleWitness))
	l.write(1, "hit", "later")
	l.healthy("hit")
	return hit, other
}

func (l *lab) staysHealthy(d time.Duration) {
	l.T.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if st := l.status(1, "hit"); st.State != client.StateHealthy {
			l.T.Fatalf("the volume is %s: %s", st.State, st.Reason)
		}
	}
}

// needsTheVote kills b for a while, so that c can write only with the vote of a.
func (l *lab) needsTheVote() {
	l.T.Helper()
	l.Kill(1)
	l.await("c continues alone", func() bool {
		st := l.status(2, "hit")
		return st.State == client.StateDegraded && strings.Join(st.InSync, "") == "c"
	})
	l.write(2, "hit", "last")
	l.Start(1)
	l.healthy("hit")
}

func TestWitnessVotesWithoutTheDiskOfItsOldImage(t *testing.T) {
	for _, fault := range faults {
		t.Run(fault.name, func(t *testing.T) {
			inLab(t, func(t *testing.T, l *lab) {
				hit, _ := l.withOldImage(time.Hour)
				fault.begin(l, hit)
				l.staysHealthy(20 * time.Second)
				l.needsTheVote()
				if err := l.appoint(client.RoleCopy); err == nil || !strings.Contains(err.Error(), hit) {
					t.Fatalf("making a a copy: got %v, want a refusal that names the disk", err)
				}
				l.repair(hit)
				l.staysHealthy(20 * time.Second)
				l.Must(nil, l.appoint(client.RoleCopy))
				l.holds("hit", "last")
			})
		})
	}
}

func TestWitnessStartsWithoutTheDiskOfItsOldImage(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		hit, _ := l.withOldImage(time.Hour)
		l.Kill(0)
		l.drives[hit].Fail()
		l.Start(0)
		l.needsTheVote()
	})
}

func TestRebuiltImageOfAWitnessCostsNoVoteAndIsResynced(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		inLab(t, func(t *testing.T, l *lab) {
			hit, other := l.withOldImage(20 * time.Second)
			l.drives[hit].Fail()
			l.staysHealthy(30 * time.Second)
			if got := l.diskOf("hit"); got != other {
				t.Fatalf("the image is on %s, want %s", got, other)
			}
			if restarts {
				l.Kill(0)
				l.Start(0)
				l.healthy("hit")
			}
			l.Must(nil, l.appoint(client.RoleCopy))
			l.holds("hit", "later")
			if !l.resynced("hit") {
				t.Error("the empty image was not resynced")
			}
		})
	}
}

func TestFailedCopyVotesOnceItIsAWitness(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		hit, _ := l.two(time.Hour)
		l.drives[hit].Fail()
		l.excluded("hit")
		l.Must(nil, l.appoint(client.RoleWitness))
		l.healthy("hit")
		l.needsTheVote()
	})
}
