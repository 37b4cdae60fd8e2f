package server_test

import (
	"bytes"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestVerifyNamesAndRepairsTheWrongCopyAtAnyServer(t *testing.T) {
	for _, witness := range []bool{false, true} {
		withLab(t, 4, 3, witness, func(t *testing.T, l *lab) {
			for at := range 4 {
				wrong := (at + 1) % 3
				l.flip(wrong, 70000)
				rep := l.verifyAt(at, "")
				if c := rep.Copies[wrong]; !rep.Repaired || rep.DifferentBytes != 4096 || c.RepairedBytes != 4096 || c.Wrong[0].Offset != 69632 {
					t.Errorf("at server %d: %+v", at, rep)
				}
				l.wantIntact(0, 1, 2)
			}
			if v := l.poll(3); v.State != client.StateHealthy || len(v.Scrubs) != 3 || v.Scrubs[1].RepairedBlocks != 2 || v.Scrubs[0].Checked.IsZero() {
				t.Errorf("%s: %+v", v.State, v.Scrubs)
			}
		})
	}
}

// The block and its sum are both outdated, so only the other copies can tell.
func TestVerifyFindsALostWrite(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		if err := l.Vol(0).Image.Repair(8192, make([]byte, 4096)); err != nil {
			t.Fatal(err)
		}
		if rep := l.verify(1, false); !rep.Repaired || rep.Copies[0].WrongBytes != 4096 {
			t.Errorf("%+v", rep)
		}
		l.wantIntact(0, 1, 2)
	})
}

func TestVerifySkipsOnlyTheHolesOfAllCopies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, nil)
		c.Volume.Size = 1 << 40
		c.startLinked(0, 1, 2)
		cl := c.Connect(0, "client")
		cl.Write(5<<30, []byte("data"))
		c.AwaitHealthy(0, 1, 2)
		c.verify(0, false)
		c.flip(2, 700<<30)
		if rep := c.verify(0, false); !rep.Repaired || !slices.Equal(rep.Different, []client.DifferentExtent{{Offset: 700 << 30, Length: 4096}}) {
			t.Errorf("%+v", rep)
		}
	})
}

// Repaired was said of bytes that a power cut could still take back.
func TestVerifyReportsOnlyDurableRepairs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var on atomic.Bool
		c := newDiskCluster(t, 2, nil)
		c.Change = func(o *Options) {
			if o.ID != record.MustServerID("b") {
				return
			}
			o.OpenImage = func(i image.Options) (*image.Image, error) {
				i.OpenFile = func() (image.File, error) {
					f, err := os.OpenFile(i.Path, os.O_RDWR|os.O_CREATE, 0o600)
					return &sick{f, &on, true}, err
				}
				return image.Open(i)
			}
		}
		c.Start(0, 1)
		c.Connect(0, "client").Write(0, bytes.Repeat([]byte("1"), 1<<20))
		c.AwaitHealthy(0, 1)
		c.EqualImages(0, 1)
		c.flip(1, 4096)
		on.Store(true)
		rep, err := c.Vol(1).Verify(t.Context(), client.VerifyRequest{Repair: true})
		if err == nil || rep.Repaired {
			t.Errorf("verify with a failing fsync: %+v, %v", rep, err)
		}
		c.Await(1, "failed", func(s VolumeStatus) bool { return s.State == StateFailed })
	})
}

func TestBlocksWithoutSumsGetThemByVote(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		l.withoutSums(0, 1, 2)
		l.flip(0, 70000)
		l.flip(1, 500000)
		if rep := l.verify(2, false); !rep.Repaired || rep.DifferentBytes != 8192 {
			t.Errorf("%+v", rep)
		}
		l.wantIntact(0, 1, 2)
		l.flip(0, 900000)
		l.Connect(0, "client").WantRead(0, l.data)
		for _, s := range l.poll(0).Scrubs {
			if s.Unchecked {
				t.Errorf("%+v", s)
			}
		}
	})
}

// tie leaves two copies that differ in a block without a sum, and a finding on both.
func (l *lab) tie(damaged int) {
	l.T.Helper()
	l.withoutSums(0, 1)
	l.flip(damaged, 70000)
	if rep := l.verifyAt(0, ""); rep.Repaired || rep.Left == nil || rep.Left.UndecidedBytes != 4096 || l.intact(damaged) || !l.intact(1-damaged) {
		l.T.Fatalf("a tie must overwrite nothing: %+v", rep)
	}
}

func TestTieStandsUntilAPersonChooses(t *testing.T) {
	for damaged, body := range []string{`{"repair":true,"from":"b"}`, `{"repair":true}`} {
		withLab(t, 3, 2, true, func(t *testing.T, l *lab) {
			l.tie(damaged)
			l.Kill(1)
			l.Start(1)
			time.Sleep(5 * time.Minute)
			for i := range 2 {
				if st := l.Status(i); st.State != StateDegraded || !strings.Contains(st.Reason, "4096 bytes at 69632 differ") || !strings.Contains(st.Next, "--repair --winner") {
					t.Errorf("server %d is %s: %s; next: %s", i, st.State, st.Reason, st.Next)
				}
			}
			if want := `blockrepl_volume_verify_different_bytes{cluster="lab",volume="vol0"} 4096`; !strings.Contains(l.Page(1, "/metrics"), want) {
				t.Errorf("metrics lack %s", want)
			}
			if rep, err := l.Operator(1).Promote(t.Context(), "vol0", client.PromoteRequest{}); err != nil || rep.Allowed || rep.Needs != "--accept-damage" {
				t.Errorf("promote of b: %+v", rep)
			}
			if rep := l.verifyAt(1, body); !rep.Repaired {
				t.Errorf("%s: %+v", body, rep)
			}
			l.wantIntact(0, 1)
			l.AwaitHealthy(0, 1)
		})
	}
}

func TestLateVoteEndsATieByItself(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		l.withoutSums(2)
		l.Stop(2, true)
		l.tie(0)
		if next := l.poll(0).Next; !strings.Contains(next, "start c") {
			t.Errorf("next: %s", next)
		}
		l.Start(2)
		time.Sleep(3 * time.Minute)
		l.AwaitHealthy(0, 1, 2)
		l.wantIntact(0, 1, 2)
	})
}

// A copy that is made from a damaged master would outvote the intact slave.
func TestCopyOfUncheckedBlocksAddsNoVote(t *testing.T) {
	withLab(t, 4, 3, false, func(t *testing.T, l *lab) {
		l.withoutSums(0, 1)
		l.flip(0, 70000)
		l.lose(2)
		l.replaceC()
		if rep := l.verifyAt(0, ""); rep.Left == nil || !l.intact(1) {
			t.Fatalf("b is intact: %v; %+v", l.intact(1), rep)
		}
		l.verifyAt(0, `{"repair":true,"from":"b"}`)
		l.wantIntact(0, 1, 3)
		l.AwaitHealthy(0, 1, 3)
	})
}

func TestDrainComparesUncheckedCopiesFirst(t *testing.T) {
	withLab(t, 4, 3, false, func(t *testing.T, l *lab) {
		call[client.VolumeResource](l, 0, "PATCH", "/v1/volumes/vol0", `{"scrub_every_seconds":0}`)
		l.withoutSums(0, 1, 2)
		l.flip(0, 70000)
		call[client.MoveReport](l, 0, "POST", "/v1/drain", `{"server":"c"}`)
		time.Sleep(time.Minute)
		if v := l.poll(1); strings.Join(v.InSync, "") != "abd" {
			t.Fatalf("%+v, move %+v", v, v.Move)
		}
		l.wantIntact(0, 1, 3)
	})
}

func TestTieHoldsUpADrainAndARemoval(t *testing.T) {
	withLab(t, 3, 2, false, func(t *testing.T, l *lab) {
		call[client.VolumeResource](l, 0, "PATCH", "/v1/volumes/vol0", `{"on_degraded":"continue"}`)
		l.tie(1)
		call[client.MoveReport](l, 0, "POST", "/v1/drain", `{"server":"a"}`)
		time.Sleep(time.Minute)
		if v := l.poll(1); v.Master != "a" || len(v.Roster) != 2 {
			t.Fatalf("%+v, move %+v", v, v.Move)
		}
		if _, err := servertest.Command[client.MemberReport](t.Context(), l.Vol(0), "member", `{"server":"b","yes":true}`); err == nil || !strings.Contains(err.Error(), "--accept-damage") {
			t.Fatalf("removal of b: %v", err)
		}
		call[client.MemberReport](l, 0, "POST", "/v1/volumes/vol0/member", `{"server":"b","yes":true,"accept_damage":true}`)
		l.Await(0, "without a finding", func(s VolumeStatus) bool { return s.Verify == nil }) // no verify could end it
	})
}

func TestStopAfterATieLeavesTheVolumeAvailable(t *testing.T) {
	for policy, servers := range map[string]int{"majority": 3, "continue": 2} {
		withLab(t, servers, 2, true, func(t *testing.T, l *lab) {
			call[client.VolumeResource](l, 0, "PATCH", "/v1/volumes/vol0", `{"on_degraded":"`+policy+`"}`)
			l.tie(1)
			l.Stop(0, true)
			l.Await(1, "master", func(s VolumeStatus) bool { return s.Role == "master" })
			l.Connect(1, "client").Write(0, []byte("x"))
		})
	}
}

func TestResyncEndsAFinding(t *testing.T) {
	withLab(t, 3, 2, true, func(t *testing.T, l *lab) {
		l.tie(1)
		l.Stop(1, true)
		if err := os.Truncate(l.imagePath(1), 0); err != nil {
			t.Fatal(err)
		}
		l.Start(1)
		time.Sleep(3 * time.Minute)
		l.AwaitHealthy(0, 1)
		l.wantIntact(0, 1)
	})
}

func TestAcceptWritesAChangedImageToAllCopies(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		l.Snapshot(0, "before")
		l.EqualImages(0, 1, 2)
		before := bytes.Clone(l.data)
		l.flip(1, 70000)
		l.data[70000] ^= 4
		if rep := l.verifyAt(2, `{"accept":"b"}`); rep.AcceptedBytes != 4096 || rep.DifferentBytes != 0 {
			t.Errorf("%+v", rep)
		}
		l.wantIntact(0, 1, 2)
		l.wantOldContent(1, before)
		if s := l.Status(1).Scrub; s.RepairedBlocks != 0 {
			t.Errorf("the change counts as rot: %+v", s)
		}
	})
}

// inheritFinding restarts a server with the finding of a verify of 0.2.0, too large to be examined again soon.
func (c *cluster) inheritFinding(i int) {
	c.T.Helper()
	call := func(err error) {
		if err != nil {
			c.T.Fatal(err)
		}
	}
	op := datadir.ScrubOps(&client.VerifyFinding{Source: "a", DifferentBytes: 1 << 30, Different: []client.DifferentExtent{{Length: 1 << 30}}})
	op[1].Value, op[0].Value = op[0].Value, nil
	time.Sleep(3 * time.Second) // the first state is stored
	p, err := c.Vol(i).Journal().Write(journal.Batch{Meta: op, Urgent: true})
	call(err)
	call(p.Wait())
	c.Kill(i)
	c.Start(i)
	c.Await(i, "in sync with a finding", func(s VolumeStatus) bool {
		return s.State == StateDegraded && s.Verify.Suspect() && slices.Contains(s.InSync, c.Addrs[i].ID.String())
	})
}

func TestVerifyDecidesTheFindingOfARelease(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		l.inheritFinding(1)
		l.verify(0, false)
		for range 2 {
			l.AwaitHealthy(0, 1, 2)
			l.Kill(1)
			l.Start(1)
		}
	})
}

func TestDamagedStateOfScrubbingIsHarmless(t *testing.T) {
	withLab(t, 3, 3, false, func(t *testing.T, l *lab) {
		l.verify(0, false)
		uuid := l.Vol(1).UUID()
		l.Stop(1, true)
		l.spoilMeta(1, append(append([]byte{'m'}, uuid[:]...), "scrub"...))
		l.Start(1)
		l.AwaitHealthy(1)
		time.Sleep(20 * time.Minute)
		if s := l.Status(1).Scrub; s.Checked.IsZero() || s.Unchecked {
			t.Errorf("no scrub has followed: %+v", s)
		}
	})
}

// A verify has found that b's image differs: c goes before it, wherever one server is enough.
func TestIntactImageIsPreferredToADifferingOne(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	inBubble(t, 3, func(o *Options) { o.Archive = &uploader.Options{Store: store} }, func(t *testing.T, c *cluster) {
		c.Volume.OnDegraded = roster.Majority
		c.startLinked(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		c.inheritFinding(1)
		c.Connect(0, "db1").Write(0, []byte("1"))
		c.Snapshot(0, "monday")
		for i := range 3 {
			list := c.Vol(i).PointInTime().AllSnapshots(t.Context())
			if b, err := list.Find("monday", time.Now()); err != nil || !slices.Equal(b.Servers, []string{"a", "c"}) {
				t.Errorf("server %d: %+v, %v", i, b, err)
			}
		}
		time.Sleep(20 * time.Second) // c is the first standby
		c.Await(2, "the sender to the archive", func(VolumeStatus) bool { return c.Vol(2).Archived().Sends })
		c.Kill(0)
		c.Await(2, "master", func(st VolumeStatus) bool { return st.Role == "master" })
	})
}
