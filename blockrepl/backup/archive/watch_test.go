package archive

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestAuditReadsOnlySuspectSegments(t *testing.T) {
	written := time.Unix(1000, 0)
	audited := Watch{end: TimedPos{Pos: record.Pos{Seq: 5}}, stored: written.Add(10 * time.Second)}
	for about, tt := range map[string]struct {
		watch       Watch
		to          record.Seq
		storedAfter time.Duration
		want        bool
	}{
		"unchanged":              {audited, 5, 10 * time.Second, false},
		"stored again":           {audited, 5, 11 * time.Second, true},
		"new":                    {audited, 6, time.Minute, false},
		"new, and late":          {audited, 6, time.Hour, true},
		"after a restart":        {Watch{}, 5, time.Minute, false},
		"late, after a restart":  {Watch{}, 5, time.Hour, true},
		"late, and found intact": {Watch{end: audited.end, stored: written.Add(time.Hour)}, 5, time.Hour, false},
	} {
		p := LogSegment{To: record.Pos{Seq: tt.to}, Time: written.UnixNano()}
		if got := tt.watch.isSuspect(p, written.Add(tt.storedAfter)); got != tt.want {
			t.Errorf("%s: suspect is %v", about, got)
		}
	}
}
