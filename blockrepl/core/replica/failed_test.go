package replica

import (
	"errors"
	"io"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// A caller waits for the result of its command, so a failed server must answer each kind.
func TestFailedServerAnswersEveryCommand(t *testing.T) {
	a := three(t, roster.Majority).node("a")
	a.step(Failed{What: "journal", Err: io.ErrShortWrite})
	const id = 1 << 40
	for _, ev := range []Event{
		Promote{ID: id}, Forget{ID: id}, Resolve{ID: id}, Resize{ID: id}, CommitMark{ID: id}, Freeze{ID: id}, Thaw{ID: id},
		SetOptions{ID: id}, Move{ID: id}, SetMember{ID: id}, InitStart{ID: id}, Init{ID: id}, Confirm{ID: id},
	} {
		delete(a.results, id)
		a.step(ev)
		if got := a.results[id].Err; !errors.Is(got, ErrFailed) {
			t.Errorf("%T: got %v, want ErrFailed", ev, got)
		}
	}
}
