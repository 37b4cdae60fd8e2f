package resync

import (
	"bytes"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// damaged is a volume whose journal has eight records, some of which are corrupt.
type damaged struct {
	t     *testing.T
	log   *journal.Log
	whole []*record.Record // the original records; number n is whole[n-1]
	links []Transport

	mu     sync.Mutex
	events []string
}

func (d *damaged) Log() *journal.Log                             { return d.log }
func (d *damaged) Record(seq record.Seq) (*record.Record, error) { return d.log.Get(seq) }
func (d *damaged) Links() []Transport                            { return d.links }
func (d *damaged) Alone() bool                                   { return false }
func (d *damaged) Mending(record.Seq)                            { d.note("mending") }
func (d *damaged) Mended()                                       { d.note("mended") }
func (d *damaged) Unreadable(record.Seq)                         { d.note("unreadable") }
func (d *damaged) Say(slog.Level, string, ...any)                {}

func (d *damaged) note(what string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.events = append(d.events, what)
}

func newDamaged(t *testing.T, which ...record.Seq) *damaged {
	t.Helper()
	d := &damaged{t: t}
	o := journal.Options{Dir: "journal", FS: vfs.NewMem(), ReserveBytes: -1}
	volume := record.VolumeID{1}
	write := func(j *journal.Journal) {
		log, err := j.Log(volume)
		if err != nil {
			t.Fatal(err)
		}
		for range 8 {
			rec := record.NewWrite(0, bytes.Repeat([]byte{1, 3, 5, 7}, 1024))
			rec.Volume = volume
			rec.Seal(record.Epoch{Counter: 1, Server: record.MustServerID("a")}, log.Last(), 1)
			d.whole = append(d.whole, rec)
			p, err := log.Write(journal.Batch{Records: []*record.Record{rec}})
			if err == nil {
				err = p.Wait()
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	open := func() *journal.Journal {
		j, err := journal.Open(o)
		if err != nil {
			t.Fatal(err)
		}
		return j
	}
	j := open()
	write(j)
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	d.spoil(o, which)
	j = open()
	t.Cleanup(func() { j.Close() })
	log, err := j.Log(volume)
	if err != nil {
		t.Fatal(err)
	}
	d.log = log
	return d
}

type silent struct{}

func (silent) Infof(string, ...any)  {}
func (silent) Errorf(string, ...any) {}
func (silent) Fatalf(string, ...any) {}

// spoil zeroes some records in a closed journal.
func (d *damaged) spoil(o journal.Options, which []record.Seq) {
	d.t.Helper()
	db, err := pebble.Open(o.Dir, &pebble.Options{FS: o.FS, FormatMajorVersion: pebble.FormatNewest, Logger: silent{}})
	if err != nil {
		d.t.Fatal(err)
	}
	defer db.Close()
	it, err := db.NewIter(nil)
	if err != nil {
		d.t.Fatal(err)
	}
	defer it.Close()
	found := 0
	for ok := it.First(); ok; ok = it.Next() {
		for _, seq := range which {
			if !bytes.HasSuffix(it.Value(), d.whole[seq-1].Raw) {
				continue
			}
			found++
			if err := db.Set(bytes.Clone(it.Key()), make([]byte, len(it.Value())), pebble.Sync); err != nil {
				d.t.Fatal(err)
			}
		}
	}
	if found != len(which) {
		d.t.Fatalf("%d records were spoilt, want %d", found, len(which))
	}
}

// mender makes one that asks a server with all records.
func (d *damaged) mender(others ...func(m *Mender, f *wire.Fetch)) *Mender {
	m := NewMender(d, 1, jobs.New(nil), slog.New(slog.DiscardHandler))
	d.t.Cleanup(m.jobs.Stop)
	for _, answer := range others {
		d.links = append(d.links, newLink("b", func(msg wire.Message) { answer(m, msg.(*wire.Fetch)) }))
	}
	return m
}

// lends responds as a peer that has the record.
func (d *damaged) lends(m *Mender, f *wire.Fetch) {
	m.Deliver(&wire.Fetched{Seq: f.Seq, Records: d.whole[f.Seq-1 : f.Seq]})
}

// wrong reads a record and returns the error, if any.
func (d *damaged) wrong(seq record.Seq) error {
	rec, err := d.log.Get(seq)
	if err == nil && !bytes.Equal(rec.Raw, d.whole[seq-1].Raw) {
		err = errors.New("another record")
	}
	return err
}

// Bug: a bad table block damages several records. None could be repaired, because each needs its successor as
// proof, and the server left the volume.
func TestDamagedNeighboursAreFetchedFromAPeer(t *testing.T) {
	d := newDamaged(t, 4, 5, 6, 7)
	m := d.mender(d.lends)
	if !m.Mend(d.wrong(4)) || m.Count() != 4 {
		t.Errorf("%d records were mended, want 4", m.Count())
	}
	for seq := record.Seq(1); seq <= 8; seq++ {
		if err := d.wrong(seq); err != nil {
			t.Errorf("record %d: %v", seq, err)
		}
	}
}

// Peers are not trusted: one may have another history, or send the wrong record.
func TestOnlyTheRecordThatFitsTheChainRepairsAJournal(t *testing.T) {
	d := newDamaged(t, 4)
	other := record.NewWrite(0, []byte("another past"))
	other.Volume = d.whole[0].Volume
	other.Seal(record.Epoch{Counter: 2, Server: record.MustServerID("b")}, d.whole[2].Pos(), 1)
	asked := 0
	m := d.mender(func(m *Mender, f *wire.Fetch) {
		asked++
		m.Deliver(&wire.Fetched{Seq: f.Seq, Records: []*record.Record{other}})
	}, func(m *Mender, f *wire.Fetch) {
		asked++
		m.Deliver(&wire.Fetched{Seq: f.Seq, Records: d.whole[4:5]})
	}, func(m *Mender, f *wire.Fetch) {
		asked++
		m.Deliver(&wire.Fetched{Seq: f.Seq})
	}, d.lends)
	if !m.Mend(d.wrong(4)) || asked != 3 || m.Count() != 1 {
		t.Errorf("%d other servers were asked, want 3; %d records mended, want 1", asked, m.Count())
	}
	if err := d.wrong(4); err != nil {
		t.Error(err)
	}
}

// Two readers that met one run of damaged records asked for the same ones: the second gave
// up after its tries, and the server failed, while the first was still fetching.
func TestDamagedRunsAreFetchedOneAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDamaged(t, 5, 6)
		answer := make(chan struct{})
		asked := make(chan record.Seq, 10)
		m := d.mender(func(m *Mender, f *wire.Fetch) {
			asked <- f.Seq
			go func() {
				<-answer
				d.lends(m, f)
			}()
		})
		mended := make(chan bool, 2)
		for range 2 {
			go func() { mended <- m.Mend(d.wrong(5)) }()
		}
		synctest.Wait()
		if len(asked) != 1 {
			t.Errorf("%d records were asked for at once, want 1", len(asked))
		}
		close(answer)
		if one, two := <-mended, <-mended; !one || !two {
			t.Error("a reader heard that the records cannot be had")
		}
		if m.Count() != 2 || len(asked) != 2 {
			t.Errorf("%d records were mended, want 2; %d asked for", m.Count(), len(asked))
		}
	})
}

// A background repair reports its outcome, once for all calls with the same number.
func TestBackgroundRepairReportsItsEnd(t *testing.T) {
	for _, c := range []struct {
		what   string
		answer func(d *damaged) func(*Mender, *wire.Fetch)
		want   []string
	}{
		{"a server has it", func(d *damaged) func(*Mender, *wire.Fetch) {
			return func(m *Mender, f *wire.Fetch) { time.AfterFunc(time.Second, func() { d.lends(m, f) }) }
		}, []string{"mending", "mended"}},
		{"no answer", func(*damaged) func(*Mender, *wire.Fetch) { return func(*Mender, *wire.Fetch) {} }, []string{"mending", "unreadable"}},
	} {
		t.Run(c.what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDamaged(t, 4)
				m := d.mender(c.answer(d))
				err := d.wrong(4)
				for range 3 {
					m.Begin(1, err)
				}
				time.Sleep(time.Hour)
				if !slices.Equal(d.events, c.want) {
					t.Errorf("the volume heard %q, want %q", d.events, c.want)
				}
				m.jobs.Stop()
				m.Begin(1, err)
				if m.MendThen(1, err, func() { t.Error("called again after the end") }) || len(d.events) != 2 {
					t.Errorf("mending continued after its end: %q", d.events)
				}
			})
		})
	}
}
