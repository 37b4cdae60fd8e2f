package commands

import (
	"flag"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

func TestPlanCountsOnlyTheCopiesThatCanMove(t *testing.T) {
	blocked := client.CopyMove{Volume: "db", From: "c", State: client.MoveBlocked, Reason: "no disk fits", DataBytes: 1 << 30}
	free := client.CopyMove{Volume: "logs", From: "c", To: "d", DataBytes: 8 << 20}
	for want, moves := range map[string][]client.CopyMove{
		"db: still on c: no disk fits\nlogs: c -> d, 8 MiB\n1 move, 8 MiB to copy\n": {blocked, free},
		"db: still on c: no disk fits\n":                                             {blocked},
	} {
		var got strings.Builder
		c := cli.NewContext(&cli.App{Writer: &got}, flag.NewFlagSet("", flag.ContinueOnError), nil)
		if err := printPlan(c, &client.MoveReport{Moves: moves}); err == nil || got.String() != want {
			t.Errorf("got %q and %v, want %q and a refusal", got.String(), err, want)
		}
	}
}
