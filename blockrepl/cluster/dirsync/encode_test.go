package dirsync

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

func TestEntriesOfThePreviousReleaseArriveFromAllItsFields(t *testing.T) {
	want := []directory.Entry{volume(1, "v"), directory.ProjectList{Projects: []directory.Project{shop}}.Entry(),
		directory.EntryOf(directory.Promise{Setting: "server b", Number: 4})}
	text := fmt.Appendf(nil, `{"durable":true,"counts":true,"entries":[%s],"newer":[%s],"any_kind":[%s]}`,
		directory.Encode(want[0]), directory.Encode(want[1]), directory.Encode(want[2]))
	var q Request
	var r Reply
	if err := errors.Join(json.Unmarshal(text, &q), json.Unmarshal(text, &r)); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(q, Request{Entries: want, Durable: true}) || !reflect.DeepEqual(r, Reply{Entries: want, Counts: true}) {
		t.Errorf("got %+v and %+v, want the entries %+v", q, r, want)
	}
}
