package seeds

import "testing"

func TestSeedsRepeatUnlessTheVariableChanges(t *testing.T) {
	run := func(value string) [2]uint64 {
		t.Setenv(Variable, value)
		clear(drawn)
		return [2]uint64{Next(t), Next(t)}
	}
	first, again, other := run(""), run(""), run("7")
	if first != again || first[0] == first[1] || first[0] == other[0] {
		t.Errorf("got %v and %v without the variable, and %v with it", first, again, other)
	}
}
