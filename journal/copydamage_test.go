package journal

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

// readability returns what a log can tell of one record.
func readability(l *Log, seq record.Seq) [4]any {
	var outline Outline
	_, err := l.Get(seq)
	outlineErr := l.Outlines(seq, seq, func(o Outline) error { outline = o; return nil })
	return [4]any{err == nil, lastingDamage(err), outline, lastingDamage(outlineErr)}
}

func TestPlaceholderLayoutIsStable(t *testing.T) {
	source := mustLog(t, mustOpen(t, options(t, vfs.NewMem())), vol1)
	for i, payload := range []string{"loses its outline", "intact", "keeps its outline"} {
		r := record.NewWrite(4096, []byte(payload))
		r.Volume = vol1
		r.Seal(epoch, source.Last(), 1_700_000_000_000_000_000)
		mustWrite(t, source, Batch{Records: []*record.Record{r}, Pack: i == 2})
	}
	noError(t, dbOf(source.j).Set(recordKey(vol1, 1, 1), []byte("damage"), nil))
	noError(t, source.j.fs.Remove(source.j.packs.path(source.packs[0].number)))
	mem := vfs.NewMem()
	j := mustOpen(t, options(t, mem))
	c, err := j.BeginCopy(source)
	noError(t, err)
	c.CarryDamage(func(*CorruptError) {})
	_, err = c.Finish()
	noError(t, err)
	got := dump(t, j)
	for _, name := range packedFiles(t, mem) {
		b, err := mem.UnsafeGetFileDataBuffer("journal/" + name)
		noError(t, err)
		got += fmt.Sprintf("%s\n%x\n", name, b)
	}
	compareGolden(t, "testdata/layout-4-placeholders.txt", got)
}

func TestCopyCarriesDamageAsDamage(t *testing.T) {
	overwrite := func(l *Log, at int64) error {
		f, err := l.j.packs.open(l.packs[0].number, false)
		if err != nil {
			return err
		}
		defer f.Close()
		_, err = f.WriteAt([]byte("damage"), at)
		return err
	}
	for name, harm := range map[string]func(*Log) error{
		"unpacked record": func(l *Log) error { return dbOf(l.j).Set(recordKey(vol1, 1, 8), []byte("damage"), nil) },
		"packed record":   func(l *Log) error { return overwrite(l, record.HeaderSize) },
		"index page":      func(l *Log) error { return overwrite(l, int64(l.packs[0].pages[0].at)) },
		"deleted file":    func(l *Log) error { return l.j.fs.Remove(l.j.packs.path(l.packs[0].number)) },
	} {
		t.Run(name, func(t *testing.T) {
			source := mustLog(t, mustOpen(t, options(t, vfs.NewMem())), vol1)
			recs := chain(vol1, record.Pos{}, 300, 100)
			mustWrite(t, source, Batch{Records: recs[:10]})
			mustWrite(t, source, Batch{Records: recs[10:], Pack: true})
			noError(t, harm(source))
			l := source
			for range 2 { // the second move meets the placeholders
				fs, noted := vfs.NewCrashableMem(), false
				c, err := mustOpen(t, options(t, fs)).BeginCopy(l)
				noError(t, err)
				c.CarryDamage(func(*CorruptError) { noted = true })
				for range 20 { // some steps end within the damage
					_, _, err = c.Step(1000)
					noError(t, err)
				}
				_, err = c.Finish()
				noError(t, err)
				l = mustLog(t, mustOpen(t, options(t, fs.CrashClone(vfs.CrashCloneCfg{}))), vol1)
				if !noted || l.Last() != source.Last() {
					t.Fatalf("the copy ends at %v, want %v; damage noted: %v", l.Last(), source.Last(), noted)
				}
				for seq := record.Seq(1); seq <= l.Last().Seq; seq++ {
					if got, want := readability(l, seq), readability(source, seq); got != want {
						t.Fatalf("record %d: got %v, want %v", seq, got, want)
					}
				}
			}
		})
	}
}
