package server_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal"
)

// Bug: promoting the current master was refused, which broke scripts.
func TestPromotingTheMasterReturnsAReport(t *testing.T) {
	c := newCluster(t, 3, servertest.Patient)
	c.Start(0, 1, 2)
	c.Connect(0, "client").Write(0, []byte("x"))
	c.AwaitHealthy(0, 1, 2)
	promote := func(body string) client.PromoteReport {
		t.Helper()
		rep, err := servertest.Command[client.PromoteReport](t.Context(), c.Vol(0), "promote", body)
		if err != nil || rep.Candidate != "a" || len(rep.Servers) != 3 {
			t.Errorf("promote %s: %+v, %v", body, rep, err)
		}
		return rep
	}
	for _, body := range []string{`{}`, `{"dry_run":true}`} {
		if rep := promote(body); !rep.Already || !rep.Allowed || rep.Epoch != "1.a" || strings.Join(rep.InSync, "") != "abc" || rep.Warning != "" {
			t.Errorf("promote %s: %+v", body, rep)
		}
	}
	c.Vol(0).FreeSpace.Missing(space.InJournal, journal.ErrNoSpace)
	c.Await(0, "promote says that the disk is full", func(VolumeStatus) bool {
		rep := promote(`{}`)
		if rep.Already || rep.Allowed {
			t.Errorf("promote with a full disk: %+v", rep)
		}
		return strings.Contains(rep.Reason, "refuses writes") // once the next look has found space
	})
	c.Vol(0).FreeSpace.Found(space.InJournal)
	c.Kill(2)
	c.Await(0, "suspended", func(s VolumeStatus) bool { return s.State == StateSuspended })
	if rep := promote(`{}`); rep.Already || rep.Allowed || !strings.Contains(rep.Reason, "writes are blocked, waiting for c") || !strings.Contains(rep.Reason, "blockrepl volume member exclude vol0 c") {
		t.Errorf("promote while writes wait: %+v", rep)
	}
}

// A volume whose loop hangs, as on a disk that does not answer, kept commands without
// any answer: even the timeout of one waited for the state to name the way out.
func TestHungVolumeStillAnswersCommands(t *testing.T) {
	inBubble(t, 1, nil, func(t *testing.T, c *cluster) {
		c.Start(0)
		c.AwaitHealthy(0)
		hung, resume := make(chan struct{}), make(chan struct{})
		c.Vol(0).OnLoop(func() { close(hung); <-resume })
		<-hung
		defer close(resume)
		for what, body := range map[string]string{
			"promote": `{}`, "forget": `{"server":"b"}`, "resolve": `{"keep":"a"}`, "resize": `{"size_bytes":512}`, "set": `{"label":"x"}`,
			"verify": `{}`, "init": `{"content":"keep"}`, "drop": `{}`,
		} {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			if _, err := servertest.Command[any](ctx, c.Vol(0), what, body); err == nil || ctx.Err() != nil {
				t.Errorf("%s: %v; the asker has gone: %v", what, err, ctx.Err())
			}
		}
	})
}
