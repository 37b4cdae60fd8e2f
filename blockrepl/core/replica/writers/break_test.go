package writers

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestFormatOfABreak(t *testing.T) {
	mark := record.NewState(record.KindMark, []byte(`{"detach":true,"bookmark":{"name":"","done":true,"break":"a repair"}}`))
	var clients ClientMap
	for mark.Seq = 1; mark.Seq <= breaksMax+1; mark.Seq++ {
		change, _ := ChangeOf(mark)
		clients.Apply(&change, false)
	}
	if stored := string(clients.Encode()); !strings.Contains(stored, `"Breaks":[2,3,`) || clients.Breaks.Last() != breaksMax+1 {
		t.Errorf("the client map is %s", stored)
	}
}

func TestFormatOfAStandbysPosition(t *testing.T) {
	var got Moment
	err := json.Unmarshal([]byte(`{"seq":30,"epoch_sum":255,"break":27,"void":true}`), &got)
	if want := (Moment{Seq: 30, EpochSum: 255, Break: 27, Void: true}); err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}
