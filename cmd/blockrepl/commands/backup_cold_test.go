package commands

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
)

// restartArchiving changes the archive's options. The servers then forget all that they have read, as in a restart.
func (o operator) restartArchiving(change func(*uploader.Options)) {
	for _, s := range o.Servers {
		opt := *s.Uploader().Options()
		change(&opt)
		s.Uploader().Use(&opt)
	}
	o.settle()
}

func TestBackupsGoOnInAColdArchiveAfterARestart(t *testing.T) {
	for _, cold := range []string{"heads/", "descriptions/", ""} {
		atCluster(t, func(o operator) {
			for _, word := range []string{"base", "records"} {
				o.put("vol0", 0, word)
				o.do("backup wait vol0", 0, "")
			}
			o.bucket.Freeze(cold)
			o.restartArchiving(func(*uploader.Options) {})
			o.put("vol0", 4096, "later")
			o.do("backup wait vol0 --timeout 10m", 0, "")
			o.do("backup restore back --source vol0", 0, "")
			o.want("back", 0, "records")
			o.want("back", 4096, "later")
		})
	}
}

func TestRemovalCountsOnlyIfTheDescriptionHasIt(t *testing.T) {
	otherKey := func(opt *uploader.Options) { opt.Key = make([]byte, 32) }
	for name, spoil := range map[string]func(operator){
		"cold manifest":    func(o operator) { o.bucket.Freeze("heads/") },
		"cold description": func(o operator) { o.bucket.Freeze("descriptions/") },
		"earlier key":      func(o operator) { o.restartArchiving(otherKey) },
	} {
		t.Run(name, func(t *testing.T) {
			atCluster(t, func(o operator) {
				o.put("vol0", 0, "data")
				o.do("backup wait --all", 0, "")
				o.settle()
				spoil(o)
				o.do("volume remove vol0 --yes", 0, "")
				if name != "cold manifest" {
					o.do("backup wait --all --timeout 1m", term.ExitUnhealthy, "cannot be updated")
					return
				}
				o.settle()
				o.do("backup wait --all --timeout 1m", 0, "")
				o.bucket.Freeze("descriptions/") // it has the removal by now
				o.restartArchiving(func(*uploader.Options) {})
				o.do("backup wait --all --timeout 1m", 0, "")
			})
		})
	}
}
