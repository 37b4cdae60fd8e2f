package datadir

import "testing"

func TestTwinMarkIsReadSetAndCleared(t *testing.T) {
	if stored := (TwinMark{"testdata", OSFiles{}}); !stored.IsSet() {
		t.Error("the stored mark is not found")
	}
	m := TwinMark{t.TempDir(), OSFiles{}}
	for _, on := range []bool{false, true, true, false} {
		if err := m.Set(on); err != nil || m.IsSet() != on {
			t.Errorf("after Set(%t): IsSet is %t, %v", on, m.IsSet(), err)
		}
	}
}
