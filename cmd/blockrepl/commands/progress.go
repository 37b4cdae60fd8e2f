package commands

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

const (
	progressEvery = time.Second
	progressWait  = 5 * time.Second // timeout of one poll
	eraseLine     = "\r\x1b[K"
)

// withProgress wraps ask, a method of a, so that a progress line is shown while the request runs.
func withProgress[Request, Report any](c *cli.Context, a *client.Client, ask func(context.Context, string, Request) (Report, error)) func(context.Context, string, Request) (Report, error) {
	return func(ctx context.Context, volume string, q Request) (Report, error) {
		defer showProgress(c, a, volume)()
		return ask(ctx, volume, q)
	}
}

// showProgress shows the progress of the volume's long-running operation on one line of stderr, if that is a
// terminal, until stop is called. stop is idempotent.
func showProgress(c *cli.Context, a *client.Client, volume string) (stop func()) {
	return pollProgress(c.Context, c.App.ErrWriter, func(ctx context.Context) { printProgress(ctx, c.App.ErrWriter, a, volume) })
}

// pollProgress calls show every second until stop is called, and then erases the progress line. It does nothing unless
// w is a terminal.
func pollProgress(ctx context.Context, w io.Writer, show func(context.Context)) (stop func()) {
	if !term.IsTerminal(w) {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var polls sync.WaitGroup
	polls.Go(func() {
		for clock.Sleep(ctx, progressEvery) {
			poll, cancel := context.WithTimeout(ctx, progressWait)
			show(poll)
			cancel()
		}
		fmt.Fprint(w, eraseLine)
	})
	return func() {
		cancel()
		polls.Wait()
	}
}

func printProgress(ctx context.Context, w io.Writer, a *client.Client, volume string) {
	s, err := a.LocalStatusOf(ctx, volume)
	if err != nil {
		return // the command itself reports errors
	}
	if v := s.Volume(volume); v != nil && v.Work != nil {
		fmt.Fprint(w, eraseLine+workText(v.Work))
	} else if v == nil || v.Scrub == nil { // this server has no copy, so look for the work in the cluster's status
		cluster, _ := a.StatusOf(ctx, client.StatusQuery{Volumes: []string{volume}, Detail: volume})
		if v := cluster.ClusterVolume(volume); v != nil && v.Detail != nil && v.Detail.Work != nil {
			fmt.Fprint(w, eraseLine+workText(v.Detail.Work))
		}
	}
}

func workText(s *client.WorkStatus) string {
	text := fmt.Sprintf("%s: %s of %s", s.What, units.Bytes(s.DoneBytes), units.Bytes(s.TotalBytes))
	if s.Waits != "" {
		return text + ", waits for the archive" // the server's log gives the reason
	}
	if s.DoneBytes > 0 {
		text += fmt.Sprintf(", %s left", term.HumanDuration(time.Duration(s.LeftSeconds*float64(time.Second))))
	}
	return text
}
