package daemon

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAnnouncementServesOneProcessWithinAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var x expectations
		for _, volume := range []string{"prompt", "late"} {
			if err := x.add(volume); err != nil {
				t.Fatal(err)
			}
		}
		if x.take("other") || !x.take("prompt") || x.take("prompt") {
			t.Error("an announcement must serve the first process of its volume, and no other")
		}
		time.Sleep(expectFor)
		if x.take("late") {
			t.Error("a later start passes for the target of a failed migration")
		}
	})
}
