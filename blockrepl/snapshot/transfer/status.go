package transfer

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the last poll and the fetch in progress. Does: describes them. Goes to: the status and package heal.

// progress describes the fetch in progress, or why there is none.
type progress struct {
	name        string
	source      record.ServerID
	done, total int64
	obstacle    error
}

func (k *Manager) noteProgress(p progress) {
	k.fetching.Measure(p.done, p.total)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.progress = p
}

func (k *Manager) obstacle() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.progress.obstacle == nil {
		return ""
	}
	return k.progress.obstacle.Error()
}

func (k *Manager) note(fates map[record.Seq]fate, move moveWait) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.fates = fates
	k.move = move
}

// MoveWaits returns why the move of a copy that this master leads is still waiting for snapshots, or "". next is
// advice, and is set only if the operator must act.
func (k *Manager) MoveWaits() (why, next string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.move.why, k.move.next
}

// Received returns the bytes of snapshots that this server has fetched since its start.
func (k *Manager) Received() uint64 { return k.received.Load() }

// describe implements jobs.Kind.Describe. It also lists a fetch that cannot begin.
func (k *Manager) describe(j *client.Job) {
	switch st, found := k.lacked(); {
	case st == nil:
	case st.Fetching != "":
		j.Detail = fmt.Sprintf("(%s from %s)", st.Fetching, st.Source)
	case j.State == "" && len(st.Lost) < st.Missing:
		j.State = client.JobWaiting
		j.Obstacle = found[len(found)-1].Why
	}
}

// Finding is a line of the status about snapshots that a copy lacks. Each makes the volume degraded. Why states the
// problem. Next is advice for the operator, and is empty if the snapshots are being fetched.
type Finding struct {
	Why  string
	Next client.Advice
	// WhyAt and NextAt are prefixes for Why and Next, such as "{at}", or "". Package explain replaces them by words
	// that name this server.
	WhyAt, NextAt string
	GivesUp       string // the snapshot that the command in Next would remove, or ""
	// OnlyOn lists the servers that have, or may have, the only content of one of the snapshots.
	OnlyOn []record.ServerID
}

// Status describes the named snapshots that this server lacks, or returns nil if there are none. A master's findings
// also name the new copies that lack some.
func (k *Manager) Status() (*client.SnapshotStatus, []Finding) {
	if k.o.Store == nil || k.witness.Load() {
		return nil, nil
	}
	st, found := k.lacked()
	return st, slices.Concat(found, k.listFindings(), k.admissionFindings())
}

// lacked is the part of Status about the snapshots that this server lists as missing or damaged.
func (k *Manager) lacked() (*client.SnapshotStatus, []Finding) {
	if k.o.Store == nil || k.witness.Load() || !k.o.Store.Lacks() {
		return nil, nil
	}
	own := k.o.Store.Inventory()
	k.mu.Lock()
	fates := k.fates
	p := k.progress
	k.mu.Unlock()
	return status(k.v.Name(), slices.Concat(own.Missing, slices.DeleteFunc(own.Have, func(b snapshot.Snapshot) bool { return !b.Damaged })), fates, p)
}

func status(volume string, lacked []snapshot.Snapshot, fates map[record.Seq]fate, p progress) (*client.SnapshotStatus, []Finding) {
	st := &client.SnapshotStatus{Missing: len(lacked), Fetching: p.name, Source: p.source.String(), DoneBytes: p.done, TotalBytes: p.total}
	var lost, beyond, unsure, coming []snapshot.Snapshot
	for _, b := range lacked {
		switch f, judged := fates[b.Seq]; {
		case f.lost || !judged && b.Lost:
			lost, st.Lost = append(lost, b), append(st.Lost, b.Name)
		case f.beyond:
			beyond = append(beyond, b)
		case len(f.unsure) > 0:
			unsure = append(unsure, b)
		default:
			coming = append(coming, b)
		}
	}
	var found []Finding
	add := func(list []snapshot.Snapshot, whyAt, nextAt string, describe func(what string, first fate) (why string, next client.Advice)) {
		if len(list) > 0 {
			why, next := describe(names(list), fates[list[0].Seq])
			found = append(found, Finding{Why: why, Next: next, WhyAt: whyAt, NextAt: nextAt, OnlyOn: onlyOn(list, fates)})
		}
	}
	add(lost, "", "", func(what string, _ fate) (string, client.Advice) {
		return "no copy has the content of " + what + ", which is lost",
			finding.Advise("start a server that had a copy, if one is left; to accept the loss: %v",
				finding.Asserting("you accept the loss", finding.Run("snapshot remove", volume+"@"+lost[0].Name)))
	})
	add(beyond, "{at}", "", func(what string, _ fate) (string, client.Advice) {
		return fmt.Sprintf("%s may be damaged, and no server that answers has an intact copy", what),
			finding.Advise("copy what is still readable, then: %v",
				finding.Asserting("you have copied what is still readable", finding.Run("snapshot remove", volume+"@"+beyond[0].Name)))
	})
	for i, list := range slices.DeleteFunc([][]snapshot.Snapshot{lost, beyond}, func(l []snapshot.Snapshot) bool { return len(l) == 0 }) {
		found[i].GivesUp = list[0].Name
	}
	add(unsure, "{at}", "", func(what string, f fate) (string, client.Advice) {
		next := finding.Advise("start %s, or repair its disk or the network", roster.Names(f.unsure))
		if f.former {
			next = finding.Join("; ", next, retireIfGone(f.unsure[0]))
		}
		next = finding.Join("; ", next, removeIfUnneeded(volume, unsure[0]))
		return fmt.Sprintf("%s cannot be fetched: only %s may have the content", what, roster.Names(f.unsure)), next
	})
	add(coming, "{at}", "{on}", func(what string, _ fate) (string, client.Advice) {
		why, next := p.describe(what)
		if next.Text != "" {
			next = finding.Join("; ", next, removeIfUnneeded(volume, coming[0]))
		}
		return why, next
	})
	return st, found
}

// onlyOn returns the servers that have, or may have, the only content of one of the snapshots.
func onlyOn(list []snapshot.Snapshot, fates map[record.Seq]fate) (servers []record.ServerID) {
	for _, b := range list {
		f := fates[b.Seq]
		if !f.lost {
			servers = append(servers, f.unsure...)
		}
		if !f.sole.IsZero() {
			servers = append(servers, f.sole)
		}
	}
	slices.SortFunc(servers, record.ServerID.Compare)
	return slices.Compact(servers)
}

// removeIfUnneeded is the way out for a resync or a rebuild that waits for b.
func removeIfUnneeded(volume string, b snapshot.Snapshot) client.Advice {
	return finding.If("you can do without the snapshot", finding.Run("snapshot remove", volume+"@"+b.Name))
}

func retireIfGone(id record.ServerID) client.Advice {
	return finding.If("the server is gone for good", finding.Run("server retire", id.String(), "--accept-loss"))
}

// describe returns the status line for missing snapshots that have a source, and advice if fetching them fails.
func (p progress) describe(what string) (why string, next client.Advice) {
	_, full := errors.AsType[*spaceError](p.obstacle)
	switch {
	case full || errors.Is(p.obstacle, errDroppedAgain):
		next = finding.Manual("free space on the snapshots' disk")
	case p.obstacle != nil:
		next = finding.Manual("look at the server's log")
	case p.name == "":
		return "waiting to fetch " + what, finding.None
	default:
		return fmt.Sprintf("fetching %s; %d %% of %s came from %s", what, 100*p.done/cmp.Or(p.total, 1), p.name, p.source), finding.None
	}
	return fmt.Sprintf("%s cannot be fetched: %v", what, p.obstacle), next
}
