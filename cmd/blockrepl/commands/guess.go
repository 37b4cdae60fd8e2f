package commands

import (
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

// Comes from: a word that names no command or option. Does: finds the ones that were probably meant. Goes to: the
// usage error. A guess is never run.

// foreignWords maps the command words of zfs, rbd, docker, kubectl and other tools to blockrepl's commands, the
// likeliest first.
var foreignWords = map[string]string{
	"ls ps": "list", "info inspect describe get stat": "show list", "show": "list", "status": "show list", "health top iostat": "status",
	"log logs history": "events", "tasks": "jobs", "ui webui dashboard": "web",
	"rm delete del destroy remove drop prune": "remove retire revoke", "add new make mk take issue create": "create add invite", "start run up": "serve",
	"mv move": "rename promote", "cp copy": "clone", "grow expand extend": "resize", "edit update config modify": "set",
	"restore revert recover": "rollback undelete", "trash": "undelete", "check verify fsck repair": "scrub verify", "failover primary switchover": "promote",
	"protect lock": "hold", "unprotect unlock unhold": "release", "send export": "backup", "receive recv": "import",
	"evict evacuate empty": "drain", "maintenance disable": "cordon", "enable": "uncordon", "rebalance": "balance", "replace rebuild resilver": "heal",
	"map mount connect": "attach", "unmap umount unmount disconnect": "detach", "rotate": "renew", "forget": "exclude",
	"snap snaps bookmark bookmarks": "snapshot", "vol image images lv pvc dataset": "volume", "node nodes host hosts cluster": "server",
	"pool osd drive device df du space": "disk", "certificate certificates tls pki": "cert", "replica replicas": "member",
	"tenant team namespace quota": "project",
}

// guessesMax bounds the commands that one error suggests.
const guessesMax = 4

// guess returns ` (did you mean "volume list"?)` for a word that names no command below path, or "".
func guess(commands []*cli.Command, path []string, word string) string {
	var siblings, all [][]string
	walk(commands, nil, func(p []string, c *cli.Command) {
		if c.Hidden {
			return
		}
		all = append(all, p)
		if slices.Equal(p[:len(p)-1], path) {
			siblings = append(siblings, p)
		}
	})
	below := slices.DeleteFunc(slices.Clone(all), func(p []string) bool { return !hasPrefix(p, path) })
	meant := meanings(strings.ToLower(word))
	for _, try := range []struct {
		among [][]string
		names []string
	}{{siblings, meant}, {below, meant}, {all, meant}, {siblings, nearest(word, below)}, {below, nearest(word, below)}} {
		for _, name := range try.names {
			if text := suggest(try.among, name); text != "" {
				return text
			}
		}
	}
	return ""
}

// meanings returns the names of commands for which word may stand.
func meanings(word string) []string {
	names := []string{word, strings.TrimSuffix(word, "s")}
	for theirs, ours := range foreignWords {
		if slices.Contains(strings.Fields(theirs), word) {
			names = append(names, strings.Fields(ours)...)
		}
	}
	return names
}

// nearest returns the command name of which word is most likely a misspelling. The candidates are the last words of
// paths.
func nearest(word string, paths [][]string) []string {
	var names []string
	for _, p := range paths {
		names = append(names, p[len(p)-1])
	}
	return []string{term.Nearest(word, names)}
}

// suggest returns a "did you mean" hint that lists the command paths that end in name, or "" if none does.
func suggest(paths [][]string, name string) string {
	var quoted []string
	for _, p := range paths {
		if p[len(p)-1] == name && len(quoted) < guessesMax {
			quoted = append(quoted, strconv.Quote(strings.Join(p, " ")))
		}
	}
	if len(quoted) == 0 {
		return ""
	}
	return " (did you mean " + strings.Join(quoted, " or ") + "?)"
}

// flagsAsArguments turns flags that users know from other tools into the positional arguments that the command takes,
// as in `volume create db --size 1G` and `volume set db --iops 2000`. words follow the command's path, and are returned
// rewritten.
func flagsAsArguments(path, words []string) []string {
	command := strings.Join(path, " ")
	var kept, arguments []string
	for i := 0; i < len(words); i++ {
		if words[i] == "--" {
			return slices.Concat(kept, words[i:], arguments)
		}
		name, value, attached := strings.Cut(strings.TrimPrefix(words[i], "--"), "=")
		o := option.Find(name)
		isSize := name == "size" && (command == "volume create" || command == "volume resize")
		isKey := command == "volume set" && o != nil && option.Changeable(o)
		key := strings.ReplaceAll(name, "-", "_")
		isArchiveKey := command == "backup archive set" && slices.ContainsFunc(uploader.SettingKeys(), func(k uploader.SettingKey) bool { return k.Name == key })
		if !strings.HasPrefix(words[i], "--") || !isSize && !isKey && !isArchiveKey || !attached && (i+1 == len(words) || cmdline.IsOption(words[i+1])) {
			kept = append(kept, words[i])
			continue
		}
		if !attached {
			i++
			value = words[i]
		}
		if isKey {
			value = o.Name + "=" + value
		} else if isArchiveKey {
			value = key + "=" + value
		}
		arguments = append(arguments, value)
	}
	return append(kept, arguments...)
}

// guessOption returns ` (did you mean "--dry-run"?)` for the first unknown option of a line, or "".
func guessOption(l *line) string {
	if l.command == nil {
		return ""
	}
	i := slices.IndexFunc(l.options, func(name string) bool { return !hasFlag(l.command.Flags, name) })
	if i < 0 {
		return ""
	}
	if first, _, _ := strings.Cut(l.command.UsageText, " ["); slices.Contains(strings.Fields(first), strings.ToUpper(l.options[i])) {
		return " (" + strings.ToUpper(l.options[i]) + " is an argument: " + first + ")"
	}
	names := optionNames(l.command)
	if whole := slices.IndexFunc(names, func(name string) bool { return slices.Contains(strings.Split(name, "-"), l.options[i]) }); whole >= 0 {
		return " (did you mean " + strconv.Quote(names[whole]) + "?)" // such as --log-file for --log
	}
	return term.DidYouMean("--"+l.options[i], names)
}

func hasFlag(flags []cli.Flag, name string) bool {
	return slices.ContainsFunc(flags, func(f cli.Flag) bool { return slices.Contains(f.Names(), name) })
}

// optionNames returns the long names of a command's visible options, with their dashes.
func optionNames(c *cli.Command) (names []string) {
	for _, f := range c.VisibleFlags() {
		names = append(names, "--"+f.Names()[0])
	}
	return names
}
