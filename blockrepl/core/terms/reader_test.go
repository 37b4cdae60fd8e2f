package terms

import (
	"strings"
	"testing"
)

func listed(lives ...*life) (list []Listed) {
	for _, l := range lives {
		list = append(list, Listed{l.ID, l.naming, l.Events})
	}
	return list
}

func TestRehearsalNeverTakesANameFromTheReadersOwnVolume(t *testing.T) {
	rehearsal := created(2, "db", 3).from(Restored, 1, 4).seen(9)
	for story, original := range map[string]*life{
		"its backups have paused": created(1, "db", 1),
		"running":                 created(1, "db", 1).seen(9),
		"removed":                 created(1, "db", 1).removed(5),
	} {
		for reader, want := range map[*life]string{original: "several", rehearsal: "2"} {
			if got := outcome(history(original, rehearsal).ReadBy(listed(reader)).Resolve(Query{Name: "db"})); got != want {
				t.Errorf("%s: the cluster of volume %d gets %s, want %s", story, reader.ID[0], got, want)
			}
		}
	}
	if got := outcome(history(created(1, "db", 1).removed(5), rehearsal).Resolve(Query{Name: "db"})); got != "several" {
		t.Errorf("a third cluster gets %s", got)
	}
	removed := created(2, "db", 3).from(Restored, 1, 4).removed(8)
	if got := outcome(history(created(1, "db", 1).seen(9), rehearsal).ReadBy(listed(removed)).Resolve(Query{Name: "db"})); got != "several" {
		t.Errorf("the cluster that has removed its copy gets %s", got)
	}
}

func TestNameIsRefusedForATimeWhoseHolderTheArchiveHasMissed(t *testing.T) {
	db, removed := created(1, "db", 1), created(1, "db", 1).removed(4)
	for story, c := range map[string]struct {
		archived  *History
		directory []Listed
		want      string // at the hours 3 and 6, and without a time
	}{
		"swapped":                   {history(db, created(2, "new", 2)), listed(created(1, "db", 1).renamed("old", 4), created(2, "new", 2).renamed("db", 5)), "1 several 1"},
		"replaced":                  {history(db), listed(removed, created(2, "db", 5)), "1 several 1"},
		"only the removal is known": {history(removed), listed(removed, created(2, "db", 5)), "1 several 1"},
		"only removed":              {history(db), listed(removed), "1 1 1"},
		"another cluster's archive": {history(db), listed(created(2, "db", 2)), "1 1 1"},
	} {
		var got []string
		for _, at := range []int{3, 6, 0} {
			got = append(got, outcome(c.archived.ReadBy(c.directory).Without(id(9)).Resolve(Query{Name: "db", Time: hour(at)})))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %v, want %s", story, got, c.want)
		}
	}
}
