package journaltool

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Running reads a journal through its server's admin address. Timeout applies to each request.
type Running struct {
	Server  *client.Client
	Timeout time.Duration
	// Explain adds advice to the result of a request, which may be nil.
	Explain func(error) error
}

// call runs one request.
func (r *Running) call(ctx context.Context, question func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	return r.Explain(question(ctx))
}

func (r *Running) volumes(ctx context.Context) (names []string, err error) {
	err = r.call(ctx, func(ctx context.Context) error {
		s, err := r.Server.Status(ctx)
		for i := range s.Volumes {
			names = append(names, s.Volumes[i].Name)
		}
		return err
	})
	return names, err
}

// Infos implements Source.
func (r *Running) Infos(ctx context.Context) ([]client.JournalInfo, error) {
	names, err := r.volumes(ctx)
	list := []client.JournalInfo{}
	for _, name := range names {
		info, err := r.Info(ctx, name)
		if err != nil {
			return nil, err
		}
		list = append(list, info)
	}
	return list, err
}

// Info implements Source.
func (r *Running) Info(ctx context.Context, volume string) (info client.JournalInfo, err error) {
	err = r.call(ctx, func(ctx context.Context) (err error) {
		info, err = r.Server.JournalInfo(ctx, volume)
		return err
	})
	return info, err
}

// Verify implements Source.
func (r *Running) Verify(ctx context.Context, volume string, f func(*client.JournalVerify) error) (err error) {
	names := []string{volume}
	if volume == "" {
		names, err = r.volumes(ctx)
	}
	for _, name := range names {
		err := r.call(ctx, func(ctx context.Context) error {
			report, err := r.Server.JournalVerify(ctx, name)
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

// Records fetches page by page, because the server limits the size of a response.
func (r *Running) Records(ctx context.Context, q Query, f func(*client.JournalRecord) error) error {
	for {
		last := uint64(0)
		err := r.call(ctx, func(ctx context.Context) error {
			return r.Server.JournalPage(ctx, q.Volume, q.JournalQuery, func(j *client.JournalRecord) error {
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

// Dump implements Source.
func (r *Running) Dump(ctx context.Context, q Query, w io.Writer) error {
	return r.call(ctx, func(ctx context.Context) error {
		body, err := r.Server.JournalRaw(ctx, q.Volume, q.JournalQuery)
		if err != nil {
			return err
		}
		defer body.Close()
		if _, err := io.Copy(w, body); err != nil {
			return fmt.Errorf("answer of %s ended early; its log says why: %w", r.Server.Addr(), err)
		}
		return nil
	})
}

// PlanDrop is the dry run of Client.DropQuarantine.
func PlanDrop(ctx context.Context, a *client.Client, volume string, q client.DropRequest) (client.DropReport, error) {
	info, err := a.JournalInfo(ctx, volume)
	if err == nil {
		err = checkQuarantined(&info, &Query{volume, client.JournalQuery{Quarantine: q.Quarantine}})
	}
	return client.DropReport{Volume: volume, Quarantine: q.Quarantine}, err
}
