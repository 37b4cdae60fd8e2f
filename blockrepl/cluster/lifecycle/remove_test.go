package lifecycle

import (
	"regexp"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: the advice was `member remove` alone, which is refused for the master, and for any of three voters.
func TestAdviceReplacesAMemberBeforeItLeaves(t *testing.T) {
	const add, promote, remove = "`blockrepl volume member add db SERVER`", "`blockrepl volume promote db --server SERVER`", "`blockrepl volume member remove db c`"
	for master, want := range map[bool][]string{false: {add, remove}, true: {add, promote, remove}} {
		got := regexp.MustCompile("`.*?`").FindAllString(howToLeave("db", record.MustServerID("c"), master), -1)
		if !slices.Equal(got, want) {
			t.Errorf("master %v: got %q, want %q", master, got, want)
		}
	}
}
