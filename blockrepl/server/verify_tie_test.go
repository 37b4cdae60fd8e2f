package server

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// lose kills server i and waits until the others have excluded it.
func (l *lab) lose(i int) {
	l.kill(i)
	time.Sleep(5 * time.Second)
}

// replaceC heals the volume from the dead c onto d.
func (l *lab) replaceC() {
	l.t.Helper()
	call[client.HealReport](l, 0, "POST", "/v1/heal", `{"servers":["c"],"all_volumes":true}`)
	time.Sleep(time.Minute)
	if v := l.survey(1); strings.Join(v.InSync, "") != "abd" {
		l.t.Fatalf("d has not replaced c: %+v", v)
	}
}

// Bug: only the master that verified became suspect, so healing promoted the rotten slave and copied from it.
func TestHealingDoesNotHandOverAfterATie(t *testing.T) {
	withLab(t, 4, 3, false, func(t *testing.T, l *lab) {
		rot(t, l.cluster, 1, 70000)
		l.lose(2)
		l.verify(0, false)
		l.replaceC()
		if master := l.survey(0).Master; master != "a" || !l.intact(3) {
			t.Fatalf("the master is %s; d is intact: %v", master, l.intact(3))
		}
		l.obey(2)
	})
}

func TestTieBarsThePromotionOfEitherSide(t *testing.T) {
	withLab(t, 3, 2, true, func(t *testing.T, l *lab) {
		rot(t, l.cluster, 1, 70000)
		l.verify(0, false)
		if rep := call[client.PromoteReport](l, 1, "POST", "/v1/volumes/vol0/promote", ""); rep.Allowed {
			t.Fatalf("promote of b: %+v", rep)
		}
		call[client.MoveReport](l, 0, "POST", "/v1/drain", `{"server":"a"}`)
		time.Sleep(time.Minute)
		if master := l.survey(1).Master; master != "a" {
			t.Errorf("the drain made %s the master", master)
		}
	})
}

func TestStopAfterATieLeavesTheVolumeAvailable(t *testing.T) {
	for policy, servers := range map[string]int{"majority": 3, "continue": 2} {
		t.Run(policy, func(t *testing.T) {
			withLab(t, servers, 2, true, func(t *testing.T, l *lab) {
				call[client.SetReport](l, 0, "POST", "/v1/volumes/vol0/set", `{"on_degraded":"`+policy+`"}`)
				rot(t, l.cluster, 1, 70000)
				l.verify(0, false)
				l.stop(0, true)
				l.await(1, "master", func(s VolumeStatus) bool { return s.Role == "master" })
				l.connect(1, "client").write(0, []byte("x"))
			})
		})
	}
}

func TestLateVoteClearsTheIntactSideOfATie(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		rot(t, l.cluster, 1, 70000)
		l.stop(2, true)
		l.verify(1, false)
		if !l.status(0).Verify.Suspect() {
			t.Error("a does not know of the tie")
		}
		l.start(2)
		l.awaitHealthy(2)
		l.verify(1, false)
		if x := l.status(0).Verify; x != nil {
			t.Errorf("a keeps the finding %+v", x)
		}
	})
}

// Bug: after the loss of a voter the next verify was a tie, which erased the verdict and repaired nothing.
func TestOutvotedCopyLosesALaterTie(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		rot(t, l.cluster, 0, 70000)
		rot(t, l.cluster, 1, 500000)
		l.verify(1, false)
		l.lose(2)
		l.verify(1, false)
		l.verify(0, true)
		if rep := l.verify(1, true); !rep.Repaired || !l.intact(0) || !l.intact(1) {
			t.Errorf("a is intact: %v, b: %v; %+v", l.intact(0), l.intact(1), rep)
		}
	})
}

func TestIntactCopyStaysUnsuspectedAfterTheLossOfAVoter(t *testing.T) {
	withLab(t, 4, 3, false, func(t *testing.T, l *lab) {
		rot(t, l.cluster, 0, 70000)
		l.verify(1, false)
		l.lose(2)
		l.verify(0, false)
		if l.verify(1, false); l.status(1).Verify != nil {
			t.Errorf("b has the finding %+v", l.status(1).Verify)
		}
		l.replaceC()
		if l.verify(1, true); !l.intact(1) || !l.intact(3) {
			t.Fatalf("b is intact: %v, d: %v", l.intact(1), l.intact(3))
		}
		l.obey(2)
	})
}

func TestVerdictDecidesNoTieElsewhere(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		rot(t, l.cluster, 0, 70000)
		l.verify(1, false)
		l.lose(2)
		rot(t, l.cluster, 1, 500000)
		if rep := l.verify(0, true); rep.RepairedBytes == 0 || rep.Left == nil || rep.Left.UndecidedBytes == 0 || !l.intact(0) {
			t.Errorf("a is intact: %v; %+v", l.intact(0), rep)
		}
	})
}

// A copy that was made from the damaged one is equal to it, which proves nothing.
func TestVerdictOutlivesAComparisonWithALaterCopy(t *testing.T) {
	withLab(t, 4, 3, false, func(t *testing.T, l *lab) {
		rot(t, l.cluster, 0, 70000)
		l.verify(1, false)
		time.Sleep(time.Minute)
		call[client.MemberReport](l, 0, "POST", "/v1/volumes/vol0/member", `{"server":"d","role":"copy","accept_damage":true}`)
		l.await(0, "d in sync", func(s VolumeStatus) bool { return len(s.InSync) == 4 })
		call[client.VerifyReport](l, 0, "POST", "/v1/volumes/vol0/verify", `{"from":"d"}`)
		if x := l.status(0).Verify; x == nil || x.DamagedBytes == 0 {
			t.Errorf("the outvoted a has the finding %+v", x)
		}
	})
}

// Bug: the advice was to verify again, for ever, if a slave's release does not answer hash queries.
func TestAdviceGetsPastACopyThatIsUpButDoesNotVote(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		l.vol(2).transfers.answerer.Stop()
		rot(t, l.cluster, 1, 70000)
		if rep := call[client.VerifyReport](l, 1, "POST", "/v1/volumes/vol0/verify", `{"repair":true}`); !strings.Contains(rep.Next, "upgrade c") {
			t.Errorf("next: %s", rep.Next)
		}
		l.obey(3)
	})
}

// Bug: member add and member remove copied the master's rot and removed the intact copies.
func TestMemberChangesRespectAFinding(t *testing.T) {
	for name, c := range map[string]struct {
		damaged int
		dead    bool // c
		change  string
		refused bool
	}{
		"copy of an outvoted master":       {0, false, `"server":"d","role":"copy"`, true},
		"async copy of an outvoted master": {0, false, `"server":"d","role":"async"`, true},
		"new witness":                      {0, false, `"server":"d","role":"witness"`, false},
		"copy of an intact master":         {1, false, `"server":"d","role":"copy"`, false},
		"removal of an intact copy":        {0, false, `"server":"c"`, true},
		"removal of a voter":               {1, false, `"server":"c"`, true},
		"intact copy becomes a witness":    {0, false, `"server":"c","role":"witness"`, true},
		"removal of the outvoted copy":     {1, false, `"server":"b"`, false},
		"removal of a dead copy":           {0, true, `"server":"c"`, false},
	} {
		t.Run(name, func(t *testing.T) {
			withLab(t, 4, 3, false, func(t *testing.T, l *lab) {
				call[client.SetReport](l, 0, "POST", "/v1/volumes/vol0/set", `{"on_degraded":"continue"}`) // allows two members
				rot(t, l.cluster, c.damaged, 70000)
				l.verify(1, false)
				if c.dead {
					l.lose(2)
				}
				time.Sleep(time.Minute)
				for _, dry := range []string{`,"dry_run":true`, ""} {
					_, err := command[client.MemberReport](t.Context(), l.vol(0), "member", "{"+c.change+dry+"}")
					if (err != nil) != c.refused || c.refused && !strings.Contains(err.Error(), "--accept-damage") {
						t.Fatalf("%s%s: %v; want a refusal: %v", c.change, dry, err, c.refused)
					}
				}
				if !c.refused {
					return
				}
				if rep := call[client.MemberReport](l, 0, "POST", "/v1/volumes/vol0/member", "{"+c.change+`,"accept_damage":true}`); !rep.Done || !strings.Contains(rep.Note, "verify found") {
					t.Errorf("with the flag: %+v", rep)
				}
			})
		})
	}
}

// A sole copy cannot be verified, so it would stay degraded for ever.
func TestTieEndsWithTheRemovalOfTheOnlyOtherCopy(t *testing.T) {
	withLab(t, 2, 2, false, func(t *testing.T, l *lab) {
		call[client.SetReport](l, 0, "POST", "/v1/volumes/vol0/set", `{"on_degraded":"continue"}`)
		rot(t, l.cluster, 1, 70000)
		l.verify(0, false)
		call[client.MemberReport](l, 0, "POST", "/v1/volumes/vol0/member", `{"server":"b","yes":true,"accept_damage":true}`)
		if x := l.status(0).Verify; x != nil {
			t.Errorf("a keeps the finding %+v", x)
		}
	})
}
