package commands

import (
	"context"
	"flag"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

// Comes from: the scripts of completion.go, which pass the words before the cursor, and the word at it if that is
// an option. Does: lists what may follow. Goes to: the shell. Errors are silent: running the command reports them.

const (
	completionFlag = "--generate-bash-completion"
	// completionWait bounds how long tab completion waits for a server.
	completionWait = 500 * time.Millisecond
)

func candidates(ctx context.Context, app *cli.App, l *line) []string {
	switch {
	case len(l.words) == 0:
		return visibleNames(app.Commands)
	case l.command == nil:
		return nil
	case len(l.command.Subcommands) > 0 && len(l.arguments) == 0:
		return visibleNames(l.command.Subcommands)
	}
	last := l.words[len(l.words)-1]
	if cmdline.TakesValue(l.command.Flags, last) && cmdline.IsOption(last) {
		return nil
	}
	if strings.HasPrefix(last, "-") && !hasFlag(l.command.Flags, strings.TrimLeft(last, "-")) {
		return slices.DeleteFunc(optionNames(l.command), func(name string) bool { return !strings.HasPrefix(name, last) })
	}
	ctx, cancel := context.WithTimeout(ctx, completionWait)
	defer cancel()
	list := completers[placeholder(l)]
	if list == nil || !hasFlag(l.command.Flags, "host") {
		return nil
	}
	a, err := newAdmin(parsedContext(ctx, app, l))
	if err != nil {
		return nil
	}
	return list(ctx, a)
}

// placeholder returns the word of the command's usage line, such as VOLUME, that stands for the argument being
// completed. It returns "" if there is none.
func placeholder(l *line) string {
	synopsis, _, _ := strings.Cut(l.command.UsageText, "\n")
	words := strings.Fields(synopsis)[1+len(l.path):]
	for i, word := range words {
		if strings.HasPrefix(strings.TrimLeft(word, "["), "-") {
			break
		}
		if i == len(l.arguments) {
			first, _, _ := strings.Cut(strings.Trim(word, "[].…"), "|")
			return first
		}
	}
	return ""
}

// parsedContext parses the options that are typed so far, to find the server that the command would ask.
func parsedContext(ctx context.Context, app *cli.App, l *line) *cli.Context {
	set := flag.NewFlagSet(l.command.Name, flag.ContinueOnError)
	set.SetOutput(io.Discard)
	for _, f := range l.command.Flags {
		_ = f.Apply(set)
	}
	_ = set.Parse(l.flags)
	c := cli.NewContext(app, set, nil)
	c.Context = ctx
	c.Command = l.command
	return c
}

// completers maps a placeholder of a usage line, such as VOLUME, to the function that lists its values for tab
// completion.
var completers = map[string]func(context.Context, *client.Client) []string{
	"VOLUME": volumeNames, "VOLUME@NAME": snapshotNames, "VOLUME@SNAPSHOT": snapshotNames, "SERVER": serverNames, "SERVER/DISK": diskNames,
}

func volumeNames(ctx context.Context, a *client.Client) (names []string) {
	list, _ := a.Volumes(ctx)
	for _, v := range list.Volumes {
		names = append(names, v.Name)
	}
	return names
}

func snapshotNames(ctx context.Context, a *client.Client) (names []string) {
	for _, volume := range volumeNames(ctx, a) {
		names = append(names, volume+"@")
		list, _ := a.Snapshots(ctx, volume)
		for _, b := range list.Snapshots {
			if !b.Automatic {
				names = append(names, volume+"@"+b.Name)
			}
		}
	}
	return names
}

func serverNames(ctx context.Context, a *client.Client) (names []string) {
	st, _ := a.StatusOf(ctx, client.StatusQuery{AllServers: true})
	for i := range st.Servers {
		names = append(names, st.Servers[i].Server)
	}
	return names
}

func diskNames(ctx context.Context, a *client.Client) (names []string) {
	st, _ := a.StatusOf(ctx, client.StatusQuery{AllServers: true})
	for i := range st.Servers {
		for _, d := range st.Servers[i].Disks {
			names = append(names, st.Servers[i].Server+"/"+d.Name)
		}
	}
	return names
}
