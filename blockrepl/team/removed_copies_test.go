package team_test

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

func TestRemovalFromAFullDiskPromisesNoUndelete(t *testing.T) {
	inSite(t, 3, func(s *site) {
		s.create(s.bob, "ci-db")
		if r, err := s.Operator(0).Remove(s.bob, "ci-db", client.RemoveRequest{DryRun: true}); err != nil || r.Warning != "" {
			s.T.Errorf("with space: got %+v, %v", r, err)
		}
		s.leave(-100 * mib)
		s.settle()
		for _, dryRun := range []bool{true, false} {
			if _, err := s.Operator(0).Remove(s.bob, "ci-db", client.RemoveRequest{DryRun: dryRun}); !strings.Contains(client.LossOf(err), "ci-db for good") {
				s.T.Errorf("dry run %v: got %v, want a refusal", dryRun, err)
			}
			if r, err := s.Operator(0).Remove(s.bob, "ci-db", client.RemoveRequest{DryRun: dryRun, AcceptLoss: true}); err != nil || !strings.Contains(r.Warning, "nearly full on a, b, c") {
				s.T.Errorf("dry run %v: got %+v, %v", dryRun, r, err)
			}
		}
	})
}

// Bug: `podman volume prune` deleted a person's snapshots for good.
func TestPlatformRemovesFromAFullDiskOnlyWhatNoPersonHasNamed(t *testing.T) {
	inSite(t, 3, func(s *site) {
		s.create(s.bob, "ci-db")
		s.create(s.bob, "ci-plain")
		s.Must(s.Operator(0).Snapshot(s.bob, "ci-db", client.SnapshotRequest{Name: "before-upgrade"}))
		s.leave(-100 * mib)
		s.settle()
		if _, err := s.Operator(0).Remove(s.bob, "ci-db", client.RemoveRequest{AsPlatform: true}); !strings.Contains(client.LossOf(err), "ci-db for good") {
			s.T.Errorf("got %v, want a refusal", err)
		}
		s.Must(s.Operator(0).Remove(s.bob, "ci-plain", client.RemoveRequest{AsPlatform: true}))
	})
}

func (s *site) attachTo(server int, name string) *servertest.Conn {
	ctx, cancel := context.WithTimeout(s.T.Context(), servertest.Timeout)
	s.T.Cleanup(cancel)
	conn, err := s.Servers[server].Volume(name).Connect(ctx, volume.ClientInfo{Identity: "vm", Addr: "test"})
	s.Must(conn, err)
	conn.Leave()
	return &servertest.Conn{Conn: conn, Cluster: s.Cluster}
}

func TestVolumeIsUndeletedWholeAfterAFullDiskHasCostOneCopy(t *testing.T) {
	for full := range 3 { // one of them is the master
		inSite(t, 3, func(s *site) {
			ctx, want := s.T.Context(), bytes.Repeat([]byte("kept"), 1024)
			s.create(ctx, "db")
			conn := s.attachTo(0, "db")
			conn.Write(0, want)
			conn.Close()
			s.settle()
			s.Must(s.anyServer().Remove(ctx, "db", client.RemoveRequest{}))
			s.settle()
			srv := s.Servers[full]
			s.Must(nil, srv.Lifecycle().DiscardCopyEarly(ctx, &srv.Lifecycle().Removed()[0]))
			s.settle()
			s.Must(s.anyServer().Restore(ctx, "db", client.RestoreRequest{}))
			s.settle()
			s.settle()
			if srv.Volume("db") == nil {
				s.T.Fatalf("server %s has not got its copy back", srv.ID())
			}
			conn = s.attachTo(full, "db")
			defer conn.Close()
			if !bytes.Equal(conn.Read(0, len(want)), want) {
				s.T.Errorf("server %s reads other data", srv.ID())
			}
		})
	}
}

func TestMemberThatDeletedTheVolumeElectsNoOutdatedCopy(t *testing.T) {
	const outdated, current, witness = 0, 1, 2
	inSite(t, 3, func(s *site) {
		ctx, want := s.T.Context(), bytes.Repeat([]byte("last"), 1024)
		s.Must(s.Operator(outdated).Create(ctx, "db", client.CreateRequest{SizeBytes: mib, Servers: []string{"a", "b"}, Witnesses: []string{"c"}}))
		s.settle()
		s.Kill(outdated) // it never learns that it is no longer the master
		s.settle()
		conn := s.attachTo(current, "db")
		conn.Write(0, want)
		conn.Close()
		s.settle()
		s.Must(s.Operator(current).Remove(ctx, "db", client.RemoveRequest{NoMajority: true}))
		s.settle()
		s.Start(outdated)
		s.settle()
		s.Servers[witness].Lifecycle().Expire(ctx, lifecycle.RemovedKept)
		s.Kill(current)
		s.settle()
		s.undeleteWithoutMaster(outdated, "db")
		for _, when := range []string{"before", "after"} {
			s.settle()
			s.settle()
			if s.Servers[witness].Volume("db") == nil {
				s.T.Fatalf("%s its restart, the witness lacks the volume", when)
			}
			if s.Servers[outdated].Volume("db").State().Serving {
				s.T.Fatalf("%s its restart, the witness has elected the outdated copy", when)
			}
			s.Kill(witness)
			s.Start(witness)
		}
		s.Start(current)
		s.settle()
		s.settle()
		conn = s.attachTo(outdated, "db")
		defer conn.Close()
		if !bytes.Equal(conn.Read(0, len(want)), want) {
			s.T.Error("the last write is lost")
		}
	})
}

func TestUndeleteKeepsTheLastWriteAfterHalfOfTheVotersHaveDeletedTheVolume(t *testing.T) {
	const a, b = 0, 1
	for _, outdated := range []bool{true, false} {
		inSite(t, 4, func(s *site) {
			ctx, want := s.T.Context(), bytes.Repeat([]byte("last"), 1024)
			s.Must(s.Operator(a).Create(ctx, "db", client.CreateRequest{SizeBytes: mib, Servers: []string{"a", "b", "c", "d"}}))
			s.settle()
			if outdated {
				s.Kill(a)
				s.settle()
			}
			conn := s.attachTo(b, "db")
			conn.Write(0, want)
			conn.Close()
			s.settle()
			s.Must(s.Operator(b).Remove(ctx, "db", client.RemoveRequest{NoMajority: true}))
			s.settle()
			if outdated {
				s.Start(a)
				s.settle()
			}
			for _, srv := range s.Servers[2:] {
				srv.Lifecycle().Expire(ctx, lifecycle.RemovedKept)
			}
			s.Kill(b)
			s.settle()
			s.undeleteWithoutMaster(a, "db")
			s.settle()
			s.settle()
			if s.Servers[a].Volume("db").State().Serving {
				s.T.Fatalf("a is elected without b; it is outdated: %v", outdated)
			}
			s.Start(b)
			s.settle()
			s.settle()
			s.Must(s.Operator(b).Promote(ctx, "db", client.PromoteRequest{OldMasterDead: true}))
			s.settle()
			conn = s.attachTo(a, "db")
			defer conn.Close()
			if !bytes.Equal(conn.Read(0, len(want)), want) {
				s.T.Errorf("the last write is lost; a was outdated: %v", outdated)
			}
		})
	}
}

// The directory does not record an exclusion, so nobody knows any more that b is outdated.
func TestLastCopyIsNotElectedByTheMembersThatDeletedTheirs(t *testing.T) {
	const master, outdated, witness = 0, 1, 2
	inSite(t, 3, func(s *site) {
		ctx := s.T.Context()
		s.Must(s.Operator(master).Create(ctx, "db", client.CreateRequest{SizeBytes: mib, Servers: []string{"a", "b"}, Witnesses: []string{"c"}}))
		s.settle()
		s.Kill(outdated)
		s.settle()
		conn := s.attachTo(master, "db")
		conn.Write(0, bytes.Repeat([]byte("last"), 1024))
		conn.Close()
		s.settle()
		s.Must(s.Operator(master).Remove(ctx, "db", client.RemoveRequest{NoMajority: true}))
		s.settle()
		s.Start(outdated)
		s.settle()
		s.Servers[master].Lifecycle().Expire(ctx, lifecycle.RemovedKept)
		s.Servers[witness].Lifecycle().Expire(ctx, lifecycle.RemovedKept)
		s.settle()
		s.undeleteWithoutMaster(outdated, "db")
		s.settle()
		s.settle()
		if s.Servers[outdated].Volume("db").State().Serving {
			s.T.Fatal("the outdated copy is elected")
		}
		s.Must(s.Operator(outdated).Promote(ctx, "db", client.PromoteRequest{OldMasterDead: true, AcceptLoss: true}))
		s.settle()
		if !s.Servers[outdated].Volume("db").State().Serving {
			s.T.Error("the promoted copy does not serve")
		}
	})
}

// undeleteWithoutMaster forces an undelete, which must report that the volume is back but does not serve.
func (s *site) undeleteWithoutMaster(at int, name string) {
	s.T.Helper()
	_, err := s.Operator(at).Restore(s.T.Context(), name, client.RestoreRequest{NoMajority: true})
	if client.OutcomeOf(err) != client.OutcomeIncomplete || !strings.Contains(err.Error(), "is undeleted, but") {
		s.T.Fatalf("got %v, want an incomplete undelete", err)
	}
}
