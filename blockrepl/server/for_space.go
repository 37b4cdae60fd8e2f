package server

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal/record"
)

// spaceAdapter adapts a Volume to package space.
type spaceAdapter struct{ v *Volume }

func (r spaceAdapter) Applied() record.Seq { return r.v.applier.Applied() }

func (r spaceAdapter) Space(s replica.Space) {
	r.v.s.emitDiskState(r.v, s.Disk)
	r.v.in.post(s)
}

func (r spaceAdapter) Full(p space.Part, err error) {
	text := [...][2]string{space.InJournal: {spaceAgain, noSpace}, space.InImage: {imageHasRoom, imageFull}}[p]
	n := &replica.Note{Text: text[0]}
	if err != nil {
		n = &replica.Note{Text: text[1], Args: []any{"err", err}, Warn: true}
	}
	r.v.in.call(func() { r.v.note(n) })
}

// addRoom registers the volume with the space watcher. The applier must exist.
func (v *Volume) addRoom() {
	if v.img == nil {
		v.room = v.s.space.Add(spaceAdapter{v}, nil, "")
		return
	}
	v.room = v.s.space.Add(spaceAdapter{v}, v.img, v.imagePlace())
}
