package commands

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

// Comes from: a status response. Does: lists the standbys with their lag. Goes to: the lines of the status.

// standbysShown bounds the standby volumes that `status` lists, unless --all is given. The standby that lags most comes
// first.
const standbysShown = 10

// namedStandby is the name and status of a standby volume, or of a volume that is superseded because its standby was
// activated.
type namedStandby struct {
	name string
	*client.StandbyStatus
}

func (s *statusResponse) standbys() (list []namedStandby) {
	for _, v := range s.ClusterVolumes {
		list = append(list, namedStandby{v.Name, v.Standby})
	}
	if !s.isCluster() {
		for i := range s.Volumes {
			list = append(list, namedStandby{s.Volumes[i].Name, s.Volumes[i].Standby})
		}
	}
	return slices.DeleteFunc(list, func(v namedStandby) bool { return v.StandbyStatus == nil })
}

// stateText returns a volume's state, and says if the volume is a standby or is superseded. standby may be "".
func stateText(state client.VolumeState, standby client.StandbyState) string {
	if standby == "" {
		return string(state)
	}
	return string(state) + ", " + wording.StandbyRole(standby)
}

// standbyFact returns the line of `volume show` that describes a standby. It returns "" for other volumes, and for a
// superseded volume, whose reason line explains its state.
func standbyFact(s *client.StandbyStatus) string {
	if s == nil || s.State == client.StandbySuperseded {
		return ""
	}
	has := "the standby's first copy is not complete"
	if !s.Time.IsZero() {
		has = "it has the state of " + client.FormatTime(s.Time)
	}
	return fmt.Sprintf("%s; %s; clients can only read it until it is activated", s.State, has)
}

func (s *statusResponse) standbyLines() []string {
	return append(s.standbyTable(), s.missingStandbyLines()...)
}

// missingStandbyLines names the volumes of the followed archives that have no standby.
func (s *statusResponse) missingStandbyLines() (lines []string) {
	for i, v := range s.MissingStandbys {
		switch {
		case i == standbysShown && !s.all:
			return append(lines, fmt.Sprintf("! and %d more; to list them: %v", len(s.MissingStandbys)-i, finding.Run("status", "--all")))
		case v.Name == "":
			lines = append(lines, "! "+v.Reason)
		default:
			lines = append(lines, fmt.Sprintf("! the followed volume %s has no standby: %s", v.Name, v.Reason))
		}
	}
	return lines
}

func (s *statusResponse) standbyTable() []string {
	list := slices.DeleteFunc(s.standbys(), func(v namedStandby) bool { return v.State == client.StandbySuperseded })
	if len(list) == 0 {
		return nil
	}
	slices.SortStableFunc(list, func(a, b namedStandby) int { return cmp.Compare(int64(b.LagSeconds), int64(a.LagSeconds)) })
	shown := list
	if !s.all {
		shown = list[:min(len(list), standbysShown)]
	}
	t := term.NewTable(nil)
	t.Row("STANDBY", "STATE", "HAS THE STATE OF", "LAG", "SOURCE SPOKE", "PROVEN EQUAL")
	for _, v := range shown {
		has := "nothing yet"
		lag := "-"
		spoke := "-"
		if !v.Time.IsZero() {
			has = client.FormatTime(v.Time)
		}
		if v.Measured {
			lag = (time.Duration(v.LagSeconds) * time.Second).String()
		}
		if !v.Spoke.IsZero() {
			spoke = (time.Duration(v.SilentSeconds) * time.Second).String() + " ago"
		}
		proof := cmp.Or(v.Proof, new(client.Proof))
		proven := "not yet"
		if !proof.Time.IsZero() {
			proven = client.FormatTime(proof.Time)
		}
		t.Row(v.name, string(v.State), has, lag, spoke, proven)
		for _, line := range differenceLines("the standby", proof) {
			t.Line("  " + line)
		}
		if v.Failure != "" && !v.Late { // for a late standby, the volume's reason already shows the failure
			t.Line("  waits: " + v.Failure)
		}
	}
	if n := len(list) - len(shown); n > 0 {
		t.Line(fmt.Sprintf("and %d more, which lag no further than those shown; to list them: %v", n, finding.Run("status", "--all")))
	}
	return t.Lines()
}
