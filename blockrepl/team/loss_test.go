package team_test

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestBoundGoesBelowTheRetainedDataOnlyOnRequest(t *testing.T) {
	inSite(t, 3, func(s *site) {
		ctx := s.T.Context()
		s.setBound("ci", client.DefaultRetained)
		s.create(ctx, "ci-db")
		s.Must(s.anyServer().Remove(ctx, "ci-db", client.RemoveRequest{}))
		s.settle()
		small := new(int64(64 << 10))
		for _, q := range []client.ProjectRequest{{RetainedBytes: small}, {SizeBytes: small}, {SizeBytes: small, DryRun: true}} {
			if _, err := s.anyServer().SetProject(ctx, "ci", q); !strings.Contains(client.LossOf(err), "removed volumes of project ci") {
				s.T.Errorf("%+v: got %v, want a refusal that names the loss", q, err)
			}
		}
		s.Must(s.anyServer().SetProject(ctx, "ci", client.ProjectRequest{SizeBytes: small, RetainedBytes: new(int64)}))
		s.Must(s.anyServer().SetProject(ctx, "ci", client.ProjectRequest{RetainedBytes: small, AcceptLoss: true}))
	})
}
