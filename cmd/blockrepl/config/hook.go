package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/hook"
	"golang.org/x/sys/unix"
)

// Comes from: the [hook] section of the configuration. Does: validates it. Goes to: package hook, which runs the
// program.

// maxHookTimeout bounds the timeout of the hook program, because the next event waits while the program runs.
const maxHookTimeout = 10 * time.Minute

// Command is a program's path, or a list of the path and its arguments. No shell reads it.
type Command []string

var errCommand = errors.New(`want the path of a program, or a list such as ["/usr/local/bin/notify", "--urgent"]`)

// plainPath matches a bare path. Error messages quote the hook's command only if it matches, because a command that was
// written as a shell line may contain a secret token.
var plainPath = regexp.MustCompile(`^[\w./+-]+$`)

const argumentsAdvice = `arguments go into a list: command = ["/path", "argument"]`

// UnmarshalTOML accepts a string or a list of strings.
func (c *Command) UnmarshalTOML(v any) error {
	*c = nil
	switch v := v.(type) {
	case string:
		if v != "" {
			*c = Command{v}
		}
		return nil
	case []any:
		for _, word := range v {
			text, ok := word.(string)
			if !ok {
				return fmt.Errorf("command: %w", errCommand)
			}
			*c = append(*c, text)
		}
		return nil
	}
	return fmt.Errorf("command: %w", errCommand)
}

// Options converts h for package hook.
func (h *Hook) Options() hook.Options {
	o := hook.Options{Command: h.Command, Timeout: time.Duration(h.Timeout)}
	for _, kind := range h.Events {
		o.Events = append(o.Events, client.EventKind(kind))
	}
	return o
}

func (c *Config) checkHook(p *problems) {
	h := &c.Hook
	if len(h.Command) > 0 && !filepath.IsAbs(h.Command[0]) {
		p.addf("hook: command: want an absolute path; %s", argumentsAdvice)
	}
	if len(h.Command) == 0 && len(h.Events) > 0 {
		p.addf("hook: events without a command")
	}
	var kinds []string
	for _, kind := range client.EventKinds {
		kinds = append(kinds, string(kind))
	}
	for _, kind := range h.Events {
		if !slices.Contains(kinds, kind) {
			p.addf("hook: no kind of event is called %q%s; docs/reference/events.md lists them", kind, term.DidYouMean(kind, kinds))
		}
	}
	if t := time.Duration(h.Timeout); t < 100*time.Millisecond || t > maxHookTimeout {
		p.addf("hook: timeout %s: want 100ms to %s", h.Timeout, term.Duration(maxHookTimeout))
	}
}

// findHook checks that the program is executable and not world-writable, because it runs as the server's
// user, with write access to disks.
func findHook(s *checker, p *problems) {
	if len(s.Hook.Command) == 0 {
		return
	}
	path := s.Hook.Command[0]
	st, err := os.Stat(path)
	switch {
	case err != nil && !plainPath.MatchString(path):
		p.addf("hook: command is not the path of a program: %w; %s", errors.Unwrap(err), argumentsAdvice)
	case err != nil:
		p.addf("hook: %w", err)
	case !st.Mode().IsRegular():
		p.addf("hook: %s is not a program", path)
	case unix.Access(path, unix.X_OK) != nil:
		p.addf("hook: %s may not be executed by this user; chmod a+x makes it a program", path)
	case st.Mode().Perm()&0o002 != 0:
		p.addf("hook: everybody may change %s, and so run any program as the server's user; type: chmod o-w %s", path, units.ShellWord(path))
	}
}
