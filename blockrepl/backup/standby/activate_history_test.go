package standby

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
)

func TestSignsOfForgetting(t *testing.T) {
	then := time.Unix(1000, 0)
	for name, c := range map[string]struct {
		news       archive.News
		void, want bool
	}{
		"no heartbeat":              {},
		"an idle source":            {news: archive.News{Sign: archive.Sign{Number: 9, Time: then.Add(time.Hour)}}},
		"death before a heartbeat":  {news: archive.News{Sign: archive.Sign{Number: 8, Time: then.Add(time.Second)}}},
		"another record is lacking": {news: archive.News{Lacks: []uint64{6}}},
		"this record is lacking":    {news: archive.News{Lacks: []uint64{6, 7}}, want: true},
		"a slave with a fast clock": {news: archive.News{Sign: archive.Sign{Number: 8, Time: then.Add(time.Minute)}}},
		"a void position":           {void: true, want: true},
	} {
		if got := signOfForgetting(writers.Moment{Seq: 9, Sum: 7, Time: then.UnixNano(), Void: c.void}, c.news); (got != "") != c.want {
			t.Errorf("%s: got %q", name, got)
		}
	}
}
