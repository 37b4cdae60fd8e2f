package recovery

import (
	"fmt"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal/record"
)

func ids(names string) (list []record.ServerID) {
	for _, name := range names {
		list = append(list, record.MustServerID(string(name)))
	}
	return list
}

// imagesOf parses words such as "a5s": the server, the roster, and in sync, behind or partial. b was the master. "d=c5s"
// is the image of c in server d.
func imagesOf(words string) (list []storage.Found) {
	for word := range strings.FieldsSeq(words) {
		was := word[len(word)-3:]
		standing := map[byte]client.Standing{'s': client.StandingInSync, 'b': client.StandingBehind, 'p': client.StandingPartial}[was[2]]
		list = append(list, storage.Found{FoundImage: client.FoundImage{Server: word[:1], Path: word, Standing: standing}, Description: disks.Description{
			Server: ids(was[:1])[0], Epoch: record.Epoch{Counter: 1, Server: ids("b")[0]}, Roster: uint64(was[1] - '0'),
			Options: map[string]string{"servers": "b,a,c", "on_degraded": "majority"}}})
	}
	return list
}

func TestRecoveryTakesTheNewestImageAndOverwritesNoNewerOne(t *testing.T) {
	for _, c := range []struct {
		images, answering, silent string
		q                         client.RecoverRequest
		want                      string
	}{
		{"a5s b5s c5s", "abc", "", client.RecoverRequest{}, "b5s over [a5s c5s]: servers b,a,c, on_degraded majority []"},
		{"a6s b5s c6b", "abc", "", client.RecoverRequest{}, "a6s over [b5s c6b]"},
		{"a5s c6b", "abc", "", client.RecoverRequest{}, "choose one with --from"},
		{"a5s c6b", "abc", "", client.RecoverRequest{From: "a5s"}, "a5s over []"},
		{"a5s c6p", "abc", "", client.RecoverRequest{}, "the image lacks those writes; to use that image nevertheless, add --accept-loss"},
		{"a5b b6s", "abc", "", client.RecoverRequest{From: "a5b"}, "a5b over []"},
		{"a5b", "abc", "", client.RecoverRequest{}, "lacks the writes that it had missed; to use that image nevertheless, add --accept-loss"},
		{"a5b", "abc", "", client.RecoverRequest{AcceptLoss: true}, "[the copy was out of sync"},
		{"a5p", "abc", "", client.RecoverRequest{}, "add --accept-loss"},
		{"a5p", "abc", "", client.RecoverRequest{AcceptLoss: true}, "a5p over []"},
		{"a5s", "ab", "c", client.RecoverRequest{}, "no answer from c"},
		{"a5s", "ab", "c", client.RecoverRequest{NoMajority: true}, "servers a,b,c"},
		{"a5s d=c5s", "abd", "c", client.RecoverRequest{}, "servers a,b,d"},
		{"a5s b=c5s", "abc", "", client.RecoverRequest{}, "servers a,b,c, on_degraded majority []"},
		{"a5s", "ab", "", client.RecoverRequest{}, ": servers a,b [the cluster lacks the former member c"},
	} {
		p, err := decide(&c.q, &facts{images: imagesOf(c.images), answering: ids(c.answering), silent: ids(c.silent)})
		others := []string{}
		for _, im := range p.Others {
			others = append(others, im.Path)
		}
		got := fmt.Sprintf("%s over %v: %v %v", p.Image.Path, others, p.Options, p.Warnings)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s, %+v: got %q, want %q", c.images, c.q, got, c.want)
		}
	}
}
