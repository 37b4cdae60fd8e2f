package dirsync

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
)

func TestNewKindsOfEntriesAreHiddenFromServersOf040(t *testing.T) {
	entries := []directory.Entry{backupmeta.Follow{ID: "1", URL: "file:///a"}.Entry(), backupmeta.Restore{Job: "1", Body: json.RawMessage("{}")}.Entry(),
		backupmeta.Archive{Version: 1}.Entry(), directory.ProjectList{Projects: []directory.Project{shop}}.Entry(),
		sharemeta.Share{Pending: true}.Entry()}
	for _, sent := range []any{&Request{Entries: entries, Durable: true}, &Reply{Entries: entries, Counts: true}} {
		text, err := json.Marshal(sent)
		if err != nil {
			t.Fatal(err)
		}
		var old struct{ Entries []directory.Entry }
		if err := json.Unmarshal(text, &old); err != nil || !reflect.DeepEqual(old.Entries, entries[:1]) {
			t.Errorf("a server of 0.4.0 reads %+v, %v in %s", old.Entries, err, text)
		}
		got := reflect.New(reflect.TypeOf(sent).Elem()).Interface()
		if err := json.Unmarshal(text, got); err != nil || !reflect.DeepEqual(got, sent) {
			t.Errorf("got %+v, %v; want %+v", got, err, sent)
		}
	}
}
