package follow

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// This package stores two notes in a volume's roster.Settings. A part of a note that does not parse counts as absent.
//
//	promoted=b      the operator promoted b, and no writer has been seen since
//	promoted=b,c    the first writer seen since then was on c
//	fetched=d@1766750000,e@1766753600    when a copy was requested for each server, in seconds since 1970

// promotion holds the server that the operator promoted to master, and the host of the first writer seen since then.
type promotion struct{ master, host record.ServerID }

func promotionIn(s roster.Settings) (p promotion) {
	master, host, _ := strings.Cut(s.Get(roster.KeyPromoted), ",")
	p.master, _ = record.ParseServerID(master)
	p.host, _ = record.ParseServerID(host)
	return p
}

// changes returns the changes of the settings that store p, or remove the note if p is zero.
func (p promotion) changes() roster.Settings {
	return roster.Settings("").With(roster.KeyPromoted, strings.TrimSuffix(p.master.String()+","+p.host.String(), ","))
}

// Promoted returns the changes to s that note that the operator promoted master. It returns "" if the volume does not
// follow its writer, or if s already has that note.
func Promoted(s roster.Settings, master record.ServerID) roster.Settings {
	if p := (promotion{master: master}); s.Follow() != roster.FollowOff && promotionIn(s) != p {
		return p.changes()
	}
	return ""
}

// fetchedIn returns the SERVER@TIME entries of the copies that were requested within the last fetchedFor.
func fetchedIn(s roster.Settings, now time.Time) []string {
	return slices.DeleteFunc(strings.Split(s.Get(roster.KeyFetched), ","), func(entry string) bool {
		_, at, _ := strings.Cut(entry, "@")
		seconds, err := strconv.ParseInt(at, 10, 64)
		return err != nil || now.Sub(time.Unix(seconds, 0)).Abs() >= fetchedFor
	})
}

func entryOf(id record.ServerID) func(string) bool {
	return func(entry string) bool { return strings.HasPrefix(entry, id.String()+"@") }
}

// fetched returns the changes to s which note that a copy was requested for server to.
func fetched(s roster.Settings, to record.ServerID, now time.Time) roster.Settings {
	list := append(slices.DeleteFunc(fetchedIn(s, now), entryOf(to)), fmt.Sprintf("%s@%d", to, now.Unix()))
	return roster.Settings("").With(roster.KeyFetched, strings.Join(list[max(0, len(list)-fetchedMax):], ","))
}
