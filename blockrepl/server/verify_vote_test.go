package server

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// lab is a cluster whose volume has known content and is led by a.
type lab struct {
	*cluster
	data []byte
}

// withLab runs f in a bubble with n servers, of which the first copies hold the volume. Any further one is a
// witness if witness is set, and otherwise no member.
func withLab(t *testing.T, n, copies int, witness bool, f func(t *testing.T, l *lab)) {
	synctest.Test(t, func(t *testing.T) {
		l := &lab{newDiskCluster(t, n, nil), noise(seeded(t), 1<<20)}
		l.volume.Size, l.volume.OnDegraded = 1<<20, roster.Majority
		if witness {
			l.volume.Witnesses = l.volume.Servers[copies:]
		}
		l.volume.Servers = l.volume.Servers[:copies]
		l.change = func(o *Options) {
			if !witness && int(o.ID[0]-'a') >= copies {
				o.Volumes = nil
			}
		}
		all := []int{0, 1, 2, 3}
		l.start(all[:n]...)
		conn := l.connect(0, "client")
		conn.write(0, l.data)
		conn.Close()
		l.awaitHealthy(all[:copies]...)
		l.equalImages(all[:copies]...)
		f(t, l)
	})
}

// call sends an admin request to server i, which need not have the volume.
func call[Report any](l *lab, i int, method, path, body string) (r Report) {
	l.t.Helper()
	rec := httptest.NewRecorder()
	apiOf(l.servers[i]).ServeHTTP(rec, httptest.NewRequestWithContext(l.t.Context(), method, path, strings.NewReader(body)))
	if rec.Code != http.StatusOK || json.Unmarshal(rec.Body.Bytes(), &r) != nil {
		l.t.Fatalf("%s %s: %d %s", method, path, rec.Code, rec.Body)
	}
	return r
}

func (l *lab) survey(i int) *client.ClusterVolume {
	st := call[client.ClusterStatus](l, i, "GET", "/v1/status?cluster", "")
	return st.ClusterVolume("vol0")
}

// awaitAllInSync waits for three copies in sync. A finding may keep them from being healthy.
func (l *lab) awaitAllInSync() {
	l.t.Helper()
	for i := range 3 {
		l.await(i, "in sync", func(s VolumeStatus) bool {
			return len(s.InSync) == 3 && (s.State == StateHealthy || s.State == StateDegraded && s.Verify != nil)
		})
	}
}

func (l *lab) intact(i int) bool {
	got := make([]byte, len(l.data))
	return l.vol(i).img.ReadAt(got, 0) == nil && bytes.Equal(got, l.data)
}

var (
	adviceToVerify = regexp.MustCompile(`^on (\w): blockrepl verify vol0( --repair)?(;|$)`)
	adviceIfFiles  = regexp.MustCompile(`if those of (\w) are[a-z ]*, on (\w): blockrepl verify vol0 --repair --from (\w)`)
)

// obey follows the advice of the cluster's status until there is none, and then expects intact copies.
func (l *lab) obey(copies int) {
	l.t.Helper()
	for step := 0; ; step++ {
		v := l.survey(0)
		if v.State == client.StateHealthy {
			break
		}
		at, body := "", ""
		if m := adviceToVerify.FindStringSubmatch(v.Next); m != nil {
			at, body = m[1], fmt.Sprintf(`{"repair":%t}`, m[2] != "")
		}
		for _, m := range adviceIfFiles.FindAllStringSubmatch(v.Next, -1) {
			if !l.intact(int(m[1][0] - 'a')) {
				at, body = m[2], fmt.Sprintf(`{"repair":true,"from":%q}`, m[3])
			}
		}
		if at == "" || step == 6 {
			l.t.Fatalf("step %d: %s: %s; next: %s", step, v.State, v.Reason, v.Next)
		}
		call[client.VerifyReport](l, int(at[0]-'a'), "POST", "/v1/volumes/vol0/verify", body)
	}
	for i := range copies {
		if !l.intact(i) {
			l.t.Errorf("the volume is called healthy, but image %d is damaged", i)
		}
	}
}

// Bug: with rot in the master, status advised --repair on each slave, which left only rotten copies.
func TestAdviceAfterVerifyEndsWithIntactCopies(t *testing.T) {
	type rots map[int]int64 // an offset for each damaged server
	for name, c := range map[string]struct {
		servers, copies int
		rots
	}{
		"master":                  {3, 3, rots{0: 70000}},
		"slave":                   {3, 3, rots{2: 70000}},
		"master and slave":        {3, 3, rots{0: 70000, 1: 500000}},
		"all three in one block":  {3, 3, rots{0: 70000, 1: 71000, 2: 72000}},
		"master of two":           {2, 2, rots{0: 70000}},
		"slave beside a witness":  {3, 2, rots{1: 70000}},
		"master beside a witness": {3, 2, rots{0: 70000}},
	} {
		t.Run(name, func(t *testing.T) {
			withLab(t, c.servers, c.copies, true, func(t *testing.T, l *lab) {
				for i, off := range c.rots {
					rot(t, l.cluster, i, off)
				}
				for i := 1; i < c.copies; i++ {
					l.verify(i, false)
				}
				l.obey(c.copies)
			})
		})
	}
}

func TestRepairKeepsTheBytesOfTheMajority(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		rot(t, l.cluster, 0, 70000)
		rep := call[client.VerifyReport](l, 1, "POST", "/v1/volumes/vol0/verify", `{"repair":true}`)
		if rep.Repaired || !l.intact(1) || rep.Next != "on a: blockrepl verify vol0 --repair" {
			t.Errorf("b is intact: %v, report %+v", l.intact(1), rep)
		}
		if rep := call[client.VerifyReport](l, 1, "POST", "/v1/volumes/vol0/verify", `{"repair":true,"from":"a"}`); !rep.Repaired || l.intact(1) {
			t.Errorf("--from does not override the vote: %+v", rep)
		}
	})
}

func TestRepairWaitsForTheVoteOfACopyThatIsDown(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		l.stop(2, true)
		rot(t, l.cluster, 0, 70000)
		rep := call[client.VerifyReport](l, 1, "POST", "/v1/volumes/vol0/verify", `{"repair":true}`)
		if rep.Repaired || !l.intact(1) || !strings.HasPrefix(rep.Next, "start c") {
			t.Errorf("b is intact: %v, report %+v", l.intact(1), rep)
		}
		l.start(2)
		l.awaitAllInSync()
		l.obey(3)
	})
}

// The slave equals the new master, which says nothing about the old one.
func TestOpenFindingAgainstTheOldMasterOutlivesAFailover(t *testing.T) {
	for _, verifyWhileAway := range []bool{false, true} {
		withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
			l.stop(2, true)
			rot(t, l.cluster, 0, 70000)
			l.verify(1, false)
			l.start(2)
			l.awaitAllInSync()
			l.stop(0, true)
			time.Sleep(5 * time.Second)
			if verifyWhileAway {
				l.verify(1, false)
			}
			l.start(0)
			l.awaitAllInSync()
			l.obey(3)
		})
	}
}

// A copy that is made from a damaged master would outvote the intact slave.
func TestCopyMadeAfterAFindingHasNoVote(t *testing.T) {
	withLab(t, 3, 2, false, func(t *testing.T, l *lab) {
		rot(t, l.cluster, 0, 70000)
		l.verify(1, false)
		time.Sleep(time.Minute)
		call[client.MemberReport](l, 0, "POST", "/v1/volumes/vol0/member", `{"server":"c","role":"copy"}`)
		l.await(0, "c in sync", func(s VolumeStatus) bool { return len(s.InSync) == 3 })
		if x := l.verify(1, false).Left; x == nil || x.DamagedBytes > 0 {
			t.Errorf("the intact b has the finding %+v", x)
		}
	})
}

func TestOutvotedMasterKeepsItsFindingAcrossAFailover(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		rot(t, l.cluster, 0, 70000)
		l.verify(1, false)
		l.kill(0)
		l.await(1, "master", func(s VolumeStatus) bool { return s.Role == "master" })
		l.start(0)
		l.await(0, "in sync", func(s VolumeStatus) bool { return len(s.InSync) == 3 && s.Master == "b" })
		if rep := call[client.PromoteReport](l, 0, "POST", "/v1/volumes/vol0/promote", ""); rep.Allowed || rep.Needs != "--accept-damage" {
			t.Errorf("promote of the damaged a: %+v", rep)
		}
		l.obey(3)
	})
}

// Bug: a stop handed the volume to the first slave, although verify had found it damaged.
func TestStopSkipsADamagedSuccessor(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		rot(t, l.cluster, 1, 70000)
		l.verify(1, false)
		l.stop(0, true)
		if st := l.status(2); st.Role != "master" {
			t.Errorf("the master is %s, want c", st.Master)
		}
	})
}

// Bug: a drain promoted a damaged copy, and made the new copy from it.
func TestDrainWaitsUntilAFindingIsRepaired(t *testing.T) {
	for damaged := range 3 {
		withLab(t, 4, 3, false, func(t *testing.T, l *lab) {
			rot(t, l.cluster, damaged, 70000)
			l.verify(max(damaged, 1), false)
			if plan := call[client.MoveReport](l, 0, "POST", "/v1/drain", `{"server":"a","dry_run":true}`); len(plan.Moves) != 1 || plan.Moves[0].State != client.MoveBlocked {
				t.Errorf("the plan is %+v", plan)
			}
			call[client.MoveReport](l, 0, "POST", "/v1/drain", `{"server":"a"}`)
			time.Sleep(20 * time.Second)
			v := l.survey(1)
			if v.Master == "a" || v.Master == string(rune('a'+damaged)) || len(v.Roster) != 3 || v.Move == nil || !strings.Contains(v.Move.Reason, "verify found") {
				t.Fatalf("damage on server %d: %+v, move %+v", damaged, v, v.Move)
			}
			l.verify(damaged, true)
			time.Sleep(time.Minute)
			if v := l.survey(1); strings.Join(v.InSync, "") != "bcd" || !l.intact(3) {
				t.Errorf("after the repair of server %d: %+v", damaged, v)
			}
		})
	}
}

func TestHealingCopiesFromAnIntactServer(t *testing.T) {
	withLab(t, 4, 3, false, func(t *testing.T, l *lab) {
		rot(t, l.cluster, 0, 70000)
		l.verify(1, false)
		l.kill(2)
		time.Sleep(5 * time.Second)
		call[client.HealReport](l, 0, "POST", "/v1/heal", `{"servers":["c"],"all_volumes":true}`)
		time.Sleep(time.Minute)
		if v := l.survey(1); strings.Join(v.InSync, "") != "abd" || !l.intact(3) {
			t.Fatalf("d lacks an intact copy: %+v", v)
		}
		l.obey(2)
	})
}

func TestVerifyOnAServerWithoutACopyChecksEverySlave(t *testing.T) {
	for _, witness := range []bool{false, true} {
		withLab(t, 4, 3, witness, func(t *testing.T, l *lab) {
			rot(t, l.cluster, 2, 70000)
			rep := call[client.VerifyReport](l, 3, "POST", "/v1/volumes/vol0/verify", "")
			if rep.Server != "c" || rep.Left == nil || len(rep.Others) != 1 || rep.Others[0].DifferentBytes != 0 {
				t.Errorf("witness %v: %+v", witness, rep)
			}
			if call[client.VerifyReport](l, 3, "POST", "/v1/volumes/vol0/verify", `{"repair":true}`); !l.intact(2) {
				t.Errorf("witness %v: c was not repaired", witness)
			}
		})
	}
}
