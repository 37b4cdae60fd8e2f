package logmerge

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestWarningForManyVolumesTakesTwoLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logged := make(chan string, 16)
		text := slog.NewTextHandler(lineSink(logged), &slog.HandlerOptions{ReplaceAttr: func(_ []string, at slog.Attr) slog.Attr {
			if at.Key == slog.TimeKey {
				return slog.Attr{}
			}
			return at
		}})
		var m Merger
		var logs []*slog.Logger
		for i := range 4 {
			logs = append(logs, m.Logger(text, func() string { return fmt.Sprint("v", i) }))
		}
		want := func(lines ...string) {
			t.Helper()
			synctest.Wait()
			var got []string
			for len(logged) > 0 {
				got = append(got, <-logged)
			}
			if !slices.Equal(got, lines) {
				t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(lines, "\n"))
			}
		}
		for i, log := range logs {
			log.Warn("image fails", "path", fmt.Sprintf("/disks/v%d.img", i), "at", i)
		}
		logs[0].Warn("image fails", "path", "/disks/v0.img", "at", 5) // again
		logs[1].Warn("image fails", "path", "/other")
		logs[1].Info("live")
		logs[2].Info("live")
		want("level=WARN msg=\"image fails\" volume=v0 path=/disks/v0.img at=0",
			"level=WARN msg=\"image fails\" volume=v0 path=/disks/v0.img at=5",
			"level=WARN msg=\"image fails\" volume=v1 path=/other",
			"level=INFO msg=live volume=v1", "level=INFO msg=live volume=v2")
		time.Sleep(mergeWait)
		want("level=WARN msg=\"image fails\" volumes=\"v1 v2 v3\" path=/disks/v3.img")
		logs[0].Warn("full")
		logs[1].Warn("full", "free", 3)
		m.End()
		logs[2].Warn("full")
		want("level=WARN msg=full volume=v0", "level=WARN msg=full volume=v1 free=3", "level=WARN msg=full volume=v2")
	})
}

// lineSink receives each line that is written.
type lineSink chan<- string

func (l lineSink) Write(p []byte) (int, error) {
	l <- strings.TrimSpace(string(p))
	return len(p), nil
}
