package populate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: clone.go, if too few servers can make a staging image. Does: writes the snapshot's content to the partial
// volume, as a client would. Goes to: writer.go.

// fill has a server copy the snapshot into the partial volume, one range after another. When a server fails, the next
// server continues. The copy fails when all servers have failed in a row.
func (c *clone) fill(ctx context.Context, ignoreSpace bool, progress func(done int64)) error {
	var servers []record.ServerID
	for _, id := range c.Servers {
		servers = append(servers, record.MustServerID(id))
	}
	release, err := c.s.ReserveData(ctx, c.partialID, servers, c.dataBytes(), ignoreSpace)
	if err != nil {
		return err
	}
	defer release()
	total := c.Snapshot.SizeBytes
	q := client.FillRequest{Source: c.Source, Seq: c.Snapshot.Seq, Servers: c.Snapshot.Servers, Job: c.job}
	for i, failures := 0, 0; q.Offset < total; {
		part, err := call(ctx, c, fillStep, c.Servers[i], q)
		if err == nil && (part.Next <= q.Offset || part.Next > total) {
			err = fmt.Errorf("server %s reports an impossible range: it copied from byte %d to %d of %d", c.Servers[i], q.Offset, part.Next, total)
		}
		if e, ok := errors.AsType[*client.CommandError](err); ok && e.Code == client.CodeDamaged {
			return err // no retry, because every server that has the snapshot was asked
		}
		if err != nil {
			failures++
			if failures > len(c.Servers) || !clock.Sleep(ctx, retryDelay) {
				return err
			}
			i = (i + 1) % len(c.Servers)
			continue
		}
		failures = 0
		q.Offset = part.Next
		progress(q.Offset)
	}
	return nil
}

// Fill copies the source's old content into the partial volume v for partTime, starting at q.Offset. Blocks that
// an earlier run copied are not written again.
func (s *Service) Fill(ctx context.Context, v *volume.Volume, q client.FillRequest) (r client.FillReport, err error) {
	if _, err := v.ImageSize(); err != nil {
		return r, err
	}
	table, err := v.CurrentWriters(ctx)
	if err != nil {
		return r, err
	}
	size := v.State().Size
	if q.Offset < 0 || q.Offset >= size {
		return r, fmt.Errorf("%w: offset %d of %d bytes", server.ErrBadRequest, q.Offset, size)
	}
	job, err := OwnedBy(v, table, q.Job)
	if err != nil || job.Done { // a job that is Done is asked again if the reply to its last request was lost
		return client.FillReport{Next: size}, err
	}
	old, err := s.openSource(ctx, job, &q)
	if err != nil {
		return r, err
	}
	defer old.Close()
	conn, err := v.AttachSelf(ctx, volume.InitIdentity, uint64(job.Gen), WriterGenerations(table).fence())
	if err != nil {
		return r, err
	}
	r.Next, err = fillPart(ctx, conn, old, q.Offset)
	if err = cmp.Or(err, conn.Close()); err != nil {
		return r, err
	}
	if r.Next == size {
		return r, Complete(ctx, v, q.Job)
	}
	if table, err = v.Writers(ctx); err == nil {
		_, err = OwnedBy(v, table, q.Job)
	}
	return r, err
}

// openSource opens the state of the source volume that job j copies.
func (s *Service) openSource(ctx context.Context, j *Job, q *client.FillRequest) (*pointintime.Reader, error) {
	source, err := s.server.Lifecycle().Locate(ctx, q.Source, j.Source)
	if errors.Is(err, server.ErrNotFound) {
		return nil, fmt.Errorf("%w: the source %s (uuid %s) was removed, or its servers do not answer", server.ErrNotFound, q.Source, j.Source)
	} else if err != nil {
		return nil, err
	}
	return s.server.BorrowSnapshot(ctx, source.Name, j.Source, client.Snapshot{Seq: j.Seq, Servers: q.Servers})
}

// fillPart copies old content to conn for partTime, starting at offset off. It returns the offset that it has reached.
func fillPart(ctx context.Context, conn *volume.Conn, old *pointintime.Reader, off int64) (next int64, err error) {
	w := &writer{conn: conn}
	size := conn.Size()
	for start := time.Now(); err == nil && off < size && time.Since(start) < partTime; {
		var c copied
		c, err = w.copyOld(ctx, old, off, size)
		off += c.bytes
	}
	return off, cmp.Or(err, w.flush())
}
