package snapshot

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// auto has an automatic snapshot taken at a minute.
func (r *rig) auto(minute int, keep time.Duration) {
	r.t.Helper()
	r.seq++
	r.record(record.NewState(record.KindMark, []byte("auto")))
	if err := r.Take(Snapshot{Name: AutomaticName(time.Unix(int64(60*minute), 0)), Seq: r.seq, Left: keep}); err != nil {
		r.t.Fatal(err)
	}
}

// minutes are those at which the snapshots were taken that there are.
func (r *rig) minutes() string {
	var list []string
	for _, b := range r.Snapshots() {
		at, err := time.Parse(autoForm, strings.TrimPrefix(b.Name, autoPrefix))
		if err != nil {
			list = append(list, b.Name)
			continue
		}
		list = append(list, fmt.Sprint(at.Unix()/60))
	}
	return strings.Join(list, " ")
}

// One can go back for the whole time that is wanted: the snapshot below its beginning stays.
func TestHistoryReachesBackAsFarAsConfigured(t *testing.T) {
	r := fileRig(t, 1<<20)
	for minute := 0; minute <= 60; minute += 10 {
		r.auto(minute, 25*time.Minute)
		r.write(0, 4096, byte(minute))
		for range 10 {
			r.Tidy(time.Minute)
		}
	}
	if got := r.minutes(); got != "40 50 60" { // it is 70 now
		t.Errorf("snapshots of minutes %s are there", got)
	}
	if h := r.History(); h.Wanted != 25*time.Minute || h.Oldest.Seq != h.Exact.Seq || r.Store.Trim(r.seq) != h.Oldest.Seq {
		t.Errorf("history is %+v, and records are held from %d", h, r.Store.Trim(r.seq))
	}
	r.auto(70, time.Hour) // a longer retention also extends the existing snapshots
	r.Tidy(30 * time.Minute)
	if got := r.minutes(); got != "40 50 60 70" {
		t.Errorf("with a longer history snapshots of minutes %s are there", got)
	}
	r.take("mine")
	r.seq++
	if err := r.Forgo(r.seq); err != nil {
		t.Fatal(err)
	}
	if h := r.History(); r.minutes() != "mine" || h.Wanted >= 0 || r.Store.Trim(r.seq) != r.seq {
		t.Errorf("without history snapshots %s are there: %+v", r.minutes(), h)
	}
}

// When space is short, the records between snapshots are dropped first, oldest first, and then the snapshots.
func TestHistoryDropsRecordsBeforeSnapshots(t *testing.T) {
	r := fileRig(t, 1<<20)
	for minute := 0; minute < 30; minute += 10 {
		r.auto(minute, time.Hour)
		for i := range 20 {
			r.write(int64(i)*4096, 4096, byte(minute+i))
		}
	}
	r.Store.Trim(r.seq)
	v, err := r.LookAt(r.Snapshots()[0], r.Snapshots()[0].Seq+5)
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	var steps []string
	for range 6 {
		r.giveFirst()
		h := r.History()
		steps = append(steps, fmt.Sprintf("%d of %s", r.records.First()-1, r.minutes()))
		if len(steps) == 1 {
			if err := v.ReadAt(make([]byte, 1), 4096); !errors.Is(err, ErrGone) {
				t.Errorf("a look at records that went: %v", err)
			}
		}
		if h.Exact.Name != "" && h.Exact.Seq != r.records.First()-1 {
			t.Errorf("records from %d are there, and %d is reported", r.records.First(), h.Exact.Seq)
		}
	}
	if got, want := strings.Join(steps, ", "), "22 of 0 10 20, 43 of 0 10 20, 63 of 0 10 20, 63 of 10 20, 63 of 20, 63 of "; got != want {
		t.Errorf("records and snapshots went so:\n%s, want\n%s", got, want)
	}
	r.free.Store(1 << 40)
	r.auto(30, time.Hour)
	r.write(0, 4096, 1)
	if h := r.History(); h.Exact.Seq != r.seq-1 {
		t.Errorf("with space again records are held from %+v", h.Exact)
	}
}

func TestNamedSnapshotsSurviveTooManyAutomaticOnes(t *testing.T) {
	var s snapshots
	s.take(Snapshot{Name: "mine", Seq: 1})
	for i := range snapshotsMax + 5 {
		s.take(Snapshot{Name: AutomaticName(time.Unix(int64(i), 0)), Seq: record.Seq(i + 2), Left: time.Hour})
	}
	if len(s.List) != snapshotsMax || s.List[0].Name != "mine" || s.List[1].Seq != 8 {
		t.Errorf("%d snapshots, the first are %+v", len(s.List), s.List[:2])
	}
}
