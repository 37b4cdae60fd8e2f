package client

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Comes from: Clone, when a server of a version before 0.2.0 has only created the partial volume.
// Does: requests the remaining steps one by one. Goes to: the servers of the new volume.

func (c *Client) cloneInSteps(ctx context.Context, r CloneReport, progress func(WorkStatus)) (CloneReport, error) {
	if err := c.fill(ctx, &r, progress); err != nil {
		return r, &CloneError{r.Partial, false, err}
	}
	if err := c.beginHistory(ctx, &r); err != nil {
		return r, &CloneError{r.Partial, false, err}
	}
	if _, err := c.Rename(ctx, r.Partial, RenameRequest{To: r.Volume}); err != nil {
		return r, &CloneError{r.Partial, true, err}
	}
	r.Partial = ""
	return r, nil
}

// beginHistory runs after the copy, because the history would otherwise keep every copied byte.
func (c *Client) beginHistory(ctx context.Context, r *CloneReport) (err error) {
	if r.HistorySeconds == 0 {
		return nil
	}
	for _, server := range r.Servers {
		at := *c
		at.Server, at.Passed = server, nil
		if _, err = at.Set(ctx, r.Partial, SetRequest{HistorySeconds: &r.HistorySeconds}); err == nil {
			return nil
		}
	}
	return fmt.Errorf("begin its history: %w", err)
}

// fill requests parts until the copy is complete or all servers have failed in a row.
func (c *Client) fill(ctx context.Context, r *CloneReport, progress func(WorkStatus)) error {
	began, total := time.Now(), r.Bookmark.SizeBytes
	if len(r.Servers) == 0 {
		return errors.New("no server has a copy of it yet")
	}
	for off, server, failed := int64(0), 0, 0; off < total; {
		at := *c
		at.Server, at.Passed = r.Servers[server], nil
		q := FillRequest{Source: r.Source, Seq: r.Bookmark.Seq, Servers: r.Bookmark.Servers, Offset: off}
		part, err := command[FillReport](ctx, &at, r.Partial, "fill", q)
		if err == nil && (part.Next <= off || part.Next > total) {
			err = fmt.Errorf("server %s copied from byte %d to %d of %d", at.Server, off, part.Next, total)
		}
		if err != nil {
			failed++
			if failed > len(r.Servers) || ctx.Err() != nil {
				return err
			}
			server = (server + 1) % len(r.Servers)
			select {
			case <-time.After(copyRetry):
			case <-ctx.Done():
				return err
			}
			continue
		}
		failed, off = 0, part.Next
		if progress != nil {
			left := time.Since(began).Seconds() / float64(off) * float64(total-off)
			progress(WorkStatus{What: "clone", DoneBytes: off, TotalBytes: total, LeftSeconds: left})
		}
	}
	return nil
}

// copyRetry is the pause before the next server takes over.
const copyRetry = time.Second
