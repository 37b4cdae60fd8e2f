package objstore

import (
	"testing"
	"time"
)

func TestRejectedConditionIsRetriedByOneWrite(t *testing.T) {
	var c condition
	now := time.Now()
	c.learn(false, now)
	later := now.Add(ConditionRetry)
	if got := [3]bool{c.try(now), c.try(later), c.try(later)}; got != [3]bool{false, true, false} {
		t.Errorf("tried at once, and twice after the pause: %v", got)
	}
	c.learn(true, later)
	if got := [2]bool{c.try(later), c.try(later)}; got != [2]bool{true, true} {
		t.Error("a condition that works again is left out")
	}
}
