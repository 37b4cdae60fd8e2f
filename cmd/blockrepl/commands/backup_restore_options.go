package commands

import (
	"context"
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/urfave/cli/v2"
)

// Comes from: the restore of one volume or of all. Does: decides which options of the description a volume gets, and
// words what stays behind. Goes to: the requests that create and change it, and the report.

func createRequest(c *cli.Context, sizeBytes int64) client.CreateRequest {
	return client.CreateRequest{SizeBytes: sizeBytes, IgnoreSpace: c.Bool("ignore-space")}
}

// fitOptions is option.Fit for a volume that create is to make. name must be free.
func fitOptions(ctx context.Context, a *client.Client, s *client.ClusterStatus, name string, create client.CreateRequest, archived, given option.Values) (option.Values, []string, error) {
	var servers []string
	for i := range s.Servers {
		if !s.Servers[i].Door {
			servers = append(servers, s.Servers[i].Server)
		}
	}
	return option.Fit(archived, given, servers, func(v option.Values) error {
		q := create
		option.Fill(&q, v.Only(option.IsEarly))
		q.DryRun = true
		_, err := a.Create(ctx, name, q)
		return err
	})
}

// optionsOfExisting returns the options to set on a volume that the restore has not created: the given ones, and the
// archived ones for which it has no value of its own. unmet names the others, apart from its servers.
func optionsOfExisting(c *cli.Context, a *client.Client, volume string, archived, given option.Values) (set option.Values, unmet []string) {
	given = given.Only(option.Settable)
	if len(archived) == 0 {
		return given, nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Context), findWait)
	defer cancel()
	var now option.Values
	s, _ := a.ClusterStatus(ctx, volume) // without an answer, the backup's options win
	if v := s.ClusterVolume(volume); v != nil && v.Detail != nil {
		now = option.OfStatus(v.Detail)
	}
	own := now.Changed()
	differ := archived.Only(func(o *option.Option) bool {
		return (option.Settable(o) || o.Name == option.Shared) && archived[o.Name] != now[o.Name] && given[o.Name] == ""
	})
	set, kept := differ.Split(func(o *option.Option) bool {
		return own[o.Name] == "" && option.Except(option.Shared, option.Tags, option.Apart, option.OnDegraded)(o)
	})
	if len(kept) > 0 {
		unmet = []string{fmt.Sprintf("%s is left out: the volume existed, and keeps its own", strings.Join(kept.Words(), " "))}
	}
	return set.With(given), unmet
}

// missingWrites returns a sentence for each sign that the volume had newer writes than the plan restores.
func missingWrites(r *client.FromArchiveReport) (notes []string) {
	if r.Baseless != "" {
		return []string{fmt.Sprintf("%.8s has no base in the archive, so this is the state from which it began: that of %.8s; all that was written to it since is missing", r.Baseless, r.SourceUUID)}
	}
	if r.Lost {
		return []string{"newer records are in the archive, but after a gap, and no base makes them useful"}
	}
	if r.Reached > r.Number {
		return []string{fmt.Sprintf("the volume had reached number %d, but the archive lists no later record than %d: the rest was never sent, or the store's lists lag; "+
			"in that case repeat the command later, before a client writes", r.Reached, r.Number)}
	}
	return nil
}

// snapshotsStay says how to get at a volume's snapshots.
func snapshotsStay(volume string, snapshots []string, flags string) string {
	return fmt.Sprintf("snapshots stay in the archive, where `blockrepl backup list` shows them; to restore one: blockrepl backup restore NEW --source %s@%s%s",
		volume, snapshots[len(snapshots)-1], flags)
}

// archiveFlags returns the flags that name the archive, each with a leading space, as a shell reads them.
func archiveFlags(c *cli.Context) (flags string) {
	for _, name := range []string{"archive", "key"} {
		if text := c.String(name); text != "" {
			flags += " --" + name + " " + units.ShellWord(text)
		}
	}
	return flags
}
