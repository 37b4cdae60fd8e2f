package notice

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestWarningIsANoticeOfItsShareUntilItEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var written strings.Builder
		log := Tap(slog.New(slog.NewTextHandler(&written, nil)))
		one := About(log, "1").With("share", "one")
		want := func(serial string, want ...string) {
			t.Helper()
			if got := Texts(About(log, serial)); !slices.Equal(got, want) {
				t.Errorf("share %s: got %q, want %q", serial, got, want)
			}
		}
		for n := range 2 {
			While(one, true, "cannot grow")
			one.Warn("refused", "client", n)
		}
		one.Info("serving")
		log.Warn("about no share")
		About(log, AllShares).Error("not cleaned up", "share", "foreign")
		want("1", "cannot grow", "refused; client: 1", "not cleaned up")
		want("2", "not cleaned up")
		if got := written.String(); strings.Count(got, "cannot grow") != 1 || strings.Count(got, "refused share=one") != 2 {
			t.Errorf("the log has:\n%s", got)
		}

		time.Sleep(keptFor + time.Second)
		want("1", "cannot grow")
		While(one, false, "cannot grow")
		want("1")

		While(one, true, "cannot grow")
		one.Warn("failed")
		EndLasting(one)
		want("1", "failed")
		Forget(one)
		want("1")
	})
}
