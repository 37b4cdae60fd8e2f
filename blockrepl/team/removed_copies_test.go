package team_test

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

func TestRemovalPromisesNoUndeleteWhileAMemberIsSilent(t *testing.T) {
	inSite(t, 3, func(s *site) {
		s.create(s.bob, "ci-db")
		s.settle()
		if r, err := s.Operator(0).Remove(s.bob, "ci-db", client.RemoveRequest{DryRun: true}); err != nil || r.Warning != "" {
			s.T.Errorf("with all members: got %+v, %v", r, err)
		}
		s.Kill(2)
		s.settle()
		r, err := s.Operator(0).Remove(s.T.Context(), "ci-db", client.RemoveRequest{NoMajority: true})
		if err != nil || r.KeptSeconds == 0 || !strings.Contains(r.Warning, "c did not confirm") {
			s.T.Errorf("without c: got %+v, %v", r, err)
		}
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
			if everywhere, err := srv.Storage().DiscardRemovedCopy(ctx, &srv.Lifecycle().Removed()[0]); everywhere || err != nil {
				s.T.Fatalf("server %s has deleted all copies: %v; error: %v", srv.ID(), everywhere, err)
			}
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
