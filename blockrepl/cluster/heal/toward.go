package heal

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package follow, which wants a copy on the server of a volume's writer. Does: plans that move, and
// requests it like a move of `server balance --move-copies`. Goes to: step 2 of a heal.

// PlanToward returns the next move that brings a copy of a volume to a server. It replaces none of keep.
func (h *Healer) PlanToward(ctx context.Context, volume record.VolumeID, to record.ServerID, keep []record.ServerID) (roster.Move, error) {
	list := observe(ctx, slices.DeleteFunc(h.leading(), func(v Volume) bool { return v.ID() != volume }))
	if len(list) == 0 {
		return roster.Move{}, errors.New("the master has changed")
	}
	o := &list[0]
	v := o.describe()
	v.DataBytes, v.Fixed = o.DataBytes(), o.fixed(ctx)
	for _, id := range keep {
		v.Fixed[id.String()] = cmp.Or(v.Fixed[id.String()], "the operator promoted this copy, or a client that writes to the shared volume uses this copy")
	}
	step, err := v.Toward(h.pollLoadsFor(ctx, volume), to.String(), h.ID.String())
	if err != nil {
		return roster.Move{}, err
	}
	return roster.Move{From: record.MustServerID(step.From), To: record.MustServerID(step.To), Cause: roster.Balance}, nil
}

// RequestMove queues a move from PlanToward, which starts once it gets a slot. It does nothing if the operator has
// requested another move of the volume. why is the reason that the move's event gives.
func (h *Healer) RequestMove(volume record.VolumeID, m roster.Move, why string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if l := h.led[volume]; l != nil && (l.requestedFor != "" || h.balancing[volume].Cause == 0) {
		h.balancing[volume] = m
		l.requestedFor = why
		h.changedLocked()
	}
}

// WithdrawMove cancels the move that RequestMove queued, unless the move has started.
func (h *Healer) WithdrawMove(volume record.VolumeID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if l := h.led[volume]; l != nil && l.requestedFor != "" {
		delete(h.balancing, volume)
		h.changedLocked()
	}
}
