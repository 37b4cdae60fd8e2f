package replica

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// prefilled returns three started servers of a clone, of which one lacks its draft.
func prefilled(t *testing.T, lacking string) *cluster {
	c := newCluster(t, 3, roster.Suspend)
	for _, n := range c.nodes {
		n.cfg.Create.UUID, n.cfg.Staged = wire.AsPrefilled(n.cfg.Create.UUID), n != c.node(lacking)
	}
	c.start("a", "b", "c")
	c.pass(5 * time.Second)
	return c
}

func TestServerWithoutItsStagingImageCreatesNoClone(t *testing.T) {
	if c := prefilled(t, "a"); !c.node("a").r.blank() {
		t.Error("the clone was created from an empty image")
	}
}

func TestInitialMemberWithoutItsStagingImageDoesNotCatchUpFromTheFirstRecord(t *testing.T) {
	c := prefilled(t, "c")
	if with, without := c.node("b").r, c.node("c").r; with.last.Seq != 1 || without.last.Seq != 0 {
		t.Errorf("b has %d records and c %d, want 1 and 0", with.last.Seq, without.last.Seq)
	}
}
