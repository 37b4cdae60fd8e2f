package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: an archive whose head is lost or damaged. Does: rebuilds the head from the bases and parts.
// Goes to: the head's readers. The next sender stores a new one.

// headOrRebuilt reads the volume's head. If it has to rebuild the head, lost is the reason.
func (a *Archive) headOrRebuilt(ctx context.Context) (h *Head, lost, err error) {
	h, err = a.Head(ctx)
	if !errors.Is(err, ErrMissing) && !errors.Is(err, ErrCorrupt) {
		return h, nil, err
	}
	bases, listed := a.Bases(ctx)
	if listed != nil {
		return nil, nil, listed
	}
	for _, name := range slices.Backward(bases) {
		b, unread := a.Base(ctx, name)
		if unread != nil && !damaged(unread) {
			return nil, nil, unread
		}
		if unread == nil {
			return &Head{Version: headVersion, Volume: a.Volume, Name: b.Name, Size: b.Size, Written: time.Unix(0, b.Time).UTC()}, err, nil
		}
	}
	return nil, nil, err // without a base nothing can be restored
}

// heads returns a head for every volume in a store.
func heads(ctx context.Context, s Store, k Key) (list []*Head, unread error, err error) {
	ids := map[string]bool{}
	if err := s.List(ctx, headsDir, func(o Object) error {
		ids[o.Name] = true
		return nil
	}); err != nil {
		return nil, nil, err
	}
	there, err := s.Dirs(ctx, volumesDir)
	if err != nil {
		return nil, nil, err
	}
	for _, id := range there {
		ids[id] = true
	}
	for text := range ids {
		var id record.VolumeID
		if err := id.UnmarshalText([]byte(text)); err != nil {
			unread = errors.Join(unread, fmt.Errorf("%s: %w: the name is no volume's", join(headsDir, text), ErrCorrupt))
			continue
		}
		h, _, err := (&Archive{Store: s, Key: k, Volume: id}).headOrRebuilt(ctx)
		switch {
		case err == nil:
			list = append(list, h)
		case errors.Is(err, ErrMissing): // deleted, or without a base
		case damaged(err):
			unread = errors.Join(unread, err)
		default:
			return nil, nil, err
		}
	}
	return list, unread, nil
}
