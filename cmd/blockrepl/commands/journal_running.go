package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// runningJournal reads a journal through its server's admin address. timeout applies to each request.
type runningJournal struct {
	server  *client.Client
	timeout time.Duration
}

// call runs one request. If the server is unreachable, the error suggests reading the data directory instead.
func (r *runningJournal) call(ctx context.Context, question func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	err := question(ctx)
	if e, ok := errors.AsType[*client.NoAnswerError](err); ok {
		if f := noAnswer(e); f.Code == term.ExitUnreachable {
			f.Next += "; or name the data directory of a stopped server"
			return f
		}
	}
	return err
}

func (r *runningJournal) volumes(ctx context.Context) (names []string, err error) {
	err = r.call(ctx, func(ctx context.Context) error {
		s, err := r.server.Status(ctx)
		for i := range s.Volumes {
			names = append(names, s.Volumes[i].Name)
		}
		return err
	})
	return names, err
}

func (r *runningJournal) infos(ctx context.Context) ([]client.JournalInfo, error) {
	names, err := r.volumes(ctx)
	list := []client.JournalInfo{}
	for _, name := range names {
		info, err := r.info(ctx, name)
		if err != nil {
			return nil, err
		}
		list = append(list, info)
	}
	return list, err
}

func (r *runningJournal) info(ctx context.Context, volume string) (info client.JournalInfo, err error) {
	err = r.call(ctx, func(ctx context.Context) (err error) {
		info, err = r.server.JournalInfo(ctx, volume)
		return err
	})
	return info, err
}

func (r *runningJournal) verify(ctx context.Context, volume string, f func(*client.JournalVerify) error) (err error) {
	names := []string{volume}
	if volume == "" {
		names, err = r.volumes(ctx)
	}
	for _, name := range names {
		err := r.call(ctx, func(ctx context.Context) error {
			report, err := r.server.JournalVerify(ctx, name)
			if err != nil {
				return err
			}
			return f(&report)
		})
		if err != nil {
			return err
		}
	}
	return err
}

// records fetches page by page, because the server limits the size of a response.
func (r *runningJournal) records(ctx context.Context, q recordQuery, f func(*client.JournalRecord) error) error {
	for {
		last := uint64(0)
		err := r.call(ctx, func(ctx context.Context) error {
			return r.server.JournalPage(ctx, q.volume, q.JournalQuery, func(j *client.JournalRecord) error {
				last = j.Seq
				return f(j)
			})
		})
		if err != nil || last == 0 || q.To != 0 && last >= q.To {
			return err
		}
		q.From = last + 1
		q.To = cmp.Or(q.To, ^uint64(0))
	}
}

func (r *runningJournal) dump(ctx context.Context, q recordQuery, w io.Writer) error {
	return r.call(ctx, func(ctx context.Context) error {
		body, err := r.server.JournalRaw(ctx, q.volume, q.JournalQuery)
		if err != nil {
			return err
		}
		defer body.Close()
		if _, err := io.Copy(w, body); err != nil {
			return fmt.Errorf("answer of %s ended early; its log says why: %w", r.server.Addr(), err)
		}
		return nil
	})
}
