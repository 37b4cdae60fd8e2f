package fair

import "testing"

func TestEachTeamLeavesAsMuchAsItTakes(t *testing.T) {
	var p Pool
	var last func()
	want := func(team string, want int) {
		t.Helper()
		got := 0
		for ; got < 100; got++ {
			release, err := p.Take(Limit{Max: 64}, team)
			if err != nil {
				break
			}
			last = release
		}
		if got != want {
			t.Errorf("team %q gets %d, want %d", team, got, want)
		}
	}
	want("ci", 32)
	want("shop", 16)
	last()
	want("ci", 0)
	want("shop", 1)
	if got := p.tally.Largest(); got != "ci" {
		t.Errorf("the largest team is %q, want ci", got)
	}
	want("", 100)
}
