package archiver

import (
	"errors"
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
)

func TestLockProblemWaitsOutAShortOutage(t *testing.T) {
	const day = 24 * time.Hour
	want := archive.Retention{For: 8 * day}
	began := time.Unix(1e9, 0).Truncate(want.Period())
	until := want.Until(began)
	away := errors.New("away")
	for name, c := range map[string]struct {
		until  time.Time
		failed error
		after  time.Duration
		says   string
	}{
		"first pass":              {after: time.Hour},
		"first pass never ends":   {after: 3 * day, says: "may be missing"},
		"refused":                 {until: until, failed: fs.ErrPermission, says: "not protected"},
		"an object lacks it":      {until: until, failed: archive.ErrUnlocked, says: "not protected"},
		"outage at the next pass": {until: until, failed: away, after: 5 * day},
		"overdue":                 {until: until, failed: away, after: 7 * day, says: "should have been extended: away"},
	} {
		got := lockProblem(want, began, c.until, c.failed, began.Add(c.after))
		if (got == "") != (c.says == "") || !strings.Contains(got, c.says) {
			t.Errorf("%s: got %q, want %q", name, got, c.says)
		}
	}
}

func TestSettingsRefuseALockThatCannotWork(t *testing.T) {
	for want, change := range map[string]func(*Settings){
		"no bucket":        func(s *Settings) { s.URL = "file:///backups" },
		"want 0":           func(s *Settings) { s.Lock = units.Duration(time.Second) },
		"lock_mode":        func(s *Settings) { s.LockMode = "strict" },
		"prune \"nobody\"": func(s *Settings) { s.Prune = "nobody" },
	} {
		s := DefaultSettings()
		s.URL = "s3://backups/lab"
		s.Lock = units.Duration(time.Hour)
		change(&s)
		if got := s.Problems(); len(got) != 1 || !strings.Contains(got[0].Error(), want) {
			t.Errorf("got %v, want one problem with %q", got, want)
		}
	}
}
