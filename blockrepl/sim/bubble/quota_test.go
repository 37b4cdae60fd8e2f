package bubble

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Rule N10: commands at two servers cannot together exceed a project's quota, and what a failed one was granted comes
// back.

// shopQuota leaves room for 1 MiB beside the volumes shop-base, shop-a and shop-b.
const shopQuota = 4 << 20

// growths are the commands that each need that room. SERVER stands for the server at which one is typed, and ROUND for
// the round. New volumes have one copy where the command allows, so that a partition alone does not refuse them.
var growths = []string{
	"volume create shop-new-SERVER-ROUND 1MiB --servers SERVER",
	"volume resize shop-SERVER 2MiB",
	"volume clone shop-base@one shop-clone-SERVER-ROUND",
	"backup restore shop-restored-SERVER-ROUND --source shop-base --servers SERVER",
}

// inShop runs body in a fleet of three servers with an archive, and with the project shop.
func inShop(t *testing.T, seed uint64, body func(f *fleet)) {
	bucket := &archivetest.Bucket{Logf: func(string, ...any) {}, Rand: generator(seed, "archive"), Objects: map[string]archivetest.Object{}}
	inFleetOf(t, seed, 3, 1, func(m *machine) {
		m.w.amend = func(p *process, o *server.Options) {
			o.Archive = &uploader.Options{Store: objstore.WithRetries(bucket.At(p.m.archiveLink()), 5*time.Second, nil)}
		}
	}, func(f *fleet) {
		f.mustRun("a", fmt.Sprint("project create shop --volumes shop-* --quota ", shopQuota))
		for _, line := range []string{"volume create shop-base 1MiB --servers c,a,b", "snapshot create shop-base@one", "backup wait shop-base",
			"volume create shop-a 1MiB --servers a,b,c", "volume create shop-b 1MiB --servers b,c,a"} {
			f.mustRun("c", line)
		}
		body(f)
	})
}

func (f *fleet) runAt(server, line string) answer {
	ctx, cancel := context.WithTimeout(f.ctx, 2*commandTimeout)
	defer cancel()
	a := f.host(server).shell(ctx, line)
	f.tracef("%s: %s ends with %d: %s", server, line, a.status, a.stderr)
	return a
}

func (f *fleet) mustRun(server, line string) answer {
	a := f.runAt(server, line)
	if a.status != 0 {
		f.fatalf("%s at %s: %s", line, server, a.stderr)
	}
	return a
}

// shopSizes returns the real size of each volume that clients can open at some server, by its uuid and name. A partial
// volume is left out beside its final volume.
func (f *fleet) shopSizes() (sizes map[[2]string]int64, sum int64) {
	sizes = map[[2]string]int64{}
	names := map[string]bool{}
	for _, m := range f.machines {
		if p := m.process(); p != nil {
			p.use(func(context.Context) {
				for _, v := range p.srv.Volumes() {
					if d, _ := p.srv.Directory().Metadata().Volume(v.UUID()); d.Opens(d.Name) {
						key := [2]string{d.ID.String(), d.Name}
						sizes[key] = max(sizes[key], v.State().Size)
						names[d.Name] = true
					}
				}
			})
		}
	}
	for key, size := range sizes {
		if final, partial := strings.CutSuffix(key[1], client.PartialSuffix); !partial || !names[final] {
			sum += size
		}
	}
	return sizes, sum
}

// awaitTrueUse waits until the project's use is the sum of its real sizes, and so holds no grant.
func (f *fleet) awaitTrueUse() {
	f.until(2*peerTimeout, func() string {
		var p client.ProjectDetail
		_, sum := f.shopSizes()
		if err := f.runAt("c", "project show shop --json").decode(&p); err != nil || p.Use.SizeBytes != sum || f.runAt("c", "status --ignore-archive").status != 0 {
			return fmt.Sprintf("the volumes have %d bytes, and the project uses %+v; %v", sum, p.Volumes, err)
		}
		return ""
	})
}

// upsetQuota waits a moment, so that the commands are under way, and then strikes server a or b.
func (f *fleet) upsetQuota(r *rand.Rand) {
	time.Sleep(time.Duration(r.Int64N(int64(time.Millisecond << r.IntN(8)))))
	switch victim := []string{"a", "b"}[r.IntN(2)]; r.IntN(4) {
	case 0:
		f.cutOff(victim)
	case 1: // both still reach a majority, but not each other
		f.net.block("a", "b", true)
		f.net.block("b", "a", true)
		f.net.reset("a", "b")
	case 2: // the lock ends, and replies are lost
		for _, other := range f.machines {
			f.net.reset(victim, other.name)
		}
	case 3:
		f.host(victim).crash(r.IntN(101))
	}
}

func TestQuotaHoldsAtTwoServers(t *testing.T) {
	inShop(t, seedOf(), func(f *fleet) {
		r := generator(f.seed, "quota")
		for round := range 12 {
			calm := round%4 == 0
			var all sync.WaitGroup
			var answers [2]answer
			for i, at := range []string{"a", "b"} {
				line := strings.NewReplacer("SERVER", at, "ROUND", fmt.Sprint(round)).Replace(growths[r.IntN(len(growths))])
				all.Go(func() { answers[i] = f.runAt(at, line) })
			}
			if !calm {
				f.upsetQuota(r)
			}
			all.Wait()
			if first, second := answers[0].status == 0, answers[1].status == 0; first && second || calm && !first && !second {
				f.fatalf("round %d: there is room for one of the commands: %+v", round, answers)
			}
			for range 2 { // during the fault, and once the servers have finished what the commands began
				if sizes, sum := f.shopSizes(); sum > shopQuota {
					f.fatalf("round %d: the project is over its quota: %v", round, sizes)
				}
				f.net.heal()
				f.bootAll()
				f.awaitTrueUse()
			}
			f.emptyShop()
		}
		f.mustRun("b", "project list")
		f.mustRun("b", "project set shop --quota off")
		f.mustRun("a", "project remove shop --keep-volumes")
	})
}

// emptyShop removes what a round has added, and replaces a volume that has grown.
func (f *fleet) emptyShop() {
	sizes, _ := f.shopSizes()
	for key, size := range sizes {
		name := key[1]
		lasting := slices.Contains([]string{"shop-base", "shop-a", "shop-b"}, name)
		if !lasting || size > 1<<20 {
			f.mustRun("c", "volume remove "+name+" --yes --disconnect")
		}
		if lasting && size > 1<<20 {
			f.mustRun("c", "volume create "+name+" 1MiB --servers a,b,c")
		}
	}
	f.awaitTrueUse()
}

func TestGrantOfALostMasterCountsUntilTheNextMasterGivesItBack(t *testing.T) {
	inShop(t, seedOf(), func(f *fleet) {
		f.at("a", func(ctx context.Context, s *server.Server) {
			if _, err := s.Host().Quotas.Grant(ctx, s.Volume("shop-a"), volume.QuotaChange{SizeBytes: 2 << 20}); err != nil {
				f.errorf("grant: %v", err)
			}
		})
		time.Sleep(2 * directory.ClaimKept)
		if a := f.runAt("b", "volume resize shop-b 2MiB"); !strings.Contains(a.stderr, "project shop has a quota") {
			f.errorf("beside the grant: %+v", a)
		}
		f.crashAll("a")
		time.Sleep(10 * peerTimeout)
		f.mustRun("b", "volume resize shop-b 2MiB")
	})
}
