package uploader

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestLateSenderFailsUnlessItMakesTheMissingBase(t *testing.T) {
	for name, c := range map[string]struct {
		status    client.ArchiveStatus
		noBaseFor time.Duration
		want      conduct
	}{
		"briefly behind":           {client.ArchiveStatus{LagSeconds: 200, BaselessSeconds: 200}, time.Hour, works},
		"slow":                     {client.ArchiveStatus{LagSeconds: 400}, time.Hour, fails},
		"queued":                   {client.ArchiveStatus{BaselessSeconds: 400}, time.Hour, fails},
		"another makes the base":   {client.ArchiveStatus{BaselessSeconds: 400, BaseElsewhere: true}, time.Hour, works},
		"slow in the first base":   {client.ArchiveStatus{LagSeconds: 4000}, 0, works},
		"slow in a later base":     {client.ArchiveStatus{LagSeconds: 400, Oldest: time.Now()}, 0, fails},
		"failing in its only base": {client.ArchiveStatus{Failure: "away"}, 0, fails},
	} {
		if got := judgeSender(&Progress{Status: &c.status, NoBaseFor: c.noBaseFor}); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
