package bubble

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Server a loses its links after each message of a command in turn. Bug: a removal and a retirement were called
// refused, and took effect when the links were back.
func TestRefusedChangeOfTheDirectoryChangesNothing(t *testing.T) {
	const delay = 10 * time.Millisecond
	for name, command := range map[string]func(*fleet) error{
		"remove": func(f *fleet) error {
			return f.typed("a", "v", record.VolumeID{}, "remove", client.RemoveRequest{}, new(any))
		},
		"passed rename": func(f *fleet) error {
			return f.typed("b", "v", record.VolumeID{}, "rename", client.RenameRequest{To: "w"}, new(any))
		},
		"retire": func(f *fleet) error { return f.retire("a", "d") },
	} {
		for hops, done := 0, false; !done; hops++ {
			if hops == 60 {
				t.Fatalf("%s never succeeds", name)
			}
			inFleet(t, seedOf(), 4, 1, func(f *fleet) {
				f.mustCreateOn("v", "abc")
				time.Sleep(peerTimeout)
				observe := func() string {
					metadata := f.host("b").process().srv.Directory().Metadata()
					d, _ := metadata.Server(f.host("d").id)
					return fmt.Sprint(len(metadata.Holders("v")), d.State)
				}
				before := observe()
				f.net.setDelay(delay)
				cut := time.AfterFunc(time.Duration(hops)*delay+delay/2, func() {
					f.cutOff("a")
					for _, m := range f.machines[1:] {
						f.net.reset("a", m.name)
					}
				})
				err := command(f)
				done = cut.Stop()
				f.net.heal()
				time.Sleep(4 * peerTimeout)
				if e, ok := errors.AsType[*client.CommandError](err); ok && observe() != before && !admitsEffect(e) {
					f.errorf("%s, cut off after %d messages, took effect but ended with: %v", name, hops, err)
				}
			})
		}
	}
}

func admitsEffect(e *client.CommandError) bool {
	return e.Code == client.CodeIncomplete || e.Code == client.CodeTimeout && strings.Contains(e.Text, "unknown")
}
