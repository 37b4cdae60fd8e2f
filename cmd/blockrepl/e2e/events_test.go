package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// eventsOf parses the output of `blockrepl events --json` or of a hook.
func eventsOf(t *testing.T, text string) (list []client.StateChange) {
	t.Helper()
	for line := range strings.Lines(text) {
		var e client.StateChange
		if !strings.HasSuffix(line, "\n") {
			break // it is being written
		}
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatalf("%v: %s", err, line)
		}
		list = append(list, e)
	}
	return list
}

func readIfThere(path string) string {
	b, _ := os.ReadFile(path) // none: nothing was written yet
	return string(b)
}

// names returns keys that identify events regardless of the reporting server.
func names(list []client.StateChange) (names []string) {
	for _, e := range list {
		if e.Fact != "" {
			names = append(names, fmt.Sprint(e.Kind, " ", e.Fact, " ", e.Order))
		} else {
			names = append(names, fmt.Sprint(e.Kind, " ", e.Server, " ", e.ID))
		}
	}
	slices.Sort(names)
	return names
}

// The new master runs its hook. Every server reports the takeover once, even after all were killed, and
// --watch misses nothing.
func TestEventsNameTheSuccessorOfADeadMaster(t *testing.T) {
	dir := t.TempDir()
	hook := filepath.Join(dir, "hook")
	if err := os.WriteFile(hook, []byte("#!/bin/sh\ncat >>\"$1\"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	c := startCluster(t, setup{size: "16MiB", onDegraded: "majority", peerTimeout: 500 * time.Millisecond, tables: func(s *server) string {
		return fmt.Sprintf("\n[hook]\ncommand = [%q, %q]\nevents = [\"master\", \"excluded\"]\n", hook, filepath.Join(dir, s.id))
	}})
	old := c.master()
	asked := c.others(old)[0]
	out, err := os.Create(filepath.Join(dir, "followed"))
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	follow := exec.Command(program, "events", "--watch", "--since", "1h", "--json", "--admin", asked.admin)
	follow.Stdout, follow.Env, follow.SysProcAttr = out, environment(), &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := follow.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = follow.Process.Signal(os.Interrupt)
		if err := follow.Wait(); err != nil {
			t.Errorf("events --watch: %v", err)
		}
	}()

	old.kill()
	next := c.awaitMasterBut(old)
	c.await(soon, "the hook of the new master", func() (bool, string) {
		list := eventsOf(t, readIfThere(filepath.Join(dir, next.id)))
		return len(list) == 2 && list[0].Kind == client.EventMaster && list[0].Args["master"] == next.id &&
			list[1].Kind == client.EventExcluded && list[1].Args["member"] == old.id, fmt.Sprint(list)
	})
	old.start()
	c.awaitHealthy()
	for _, s := range c.servers {
		c.await(soon, "the file of "+s.id, func() (bool, string) {
			text := readIfThere(filepath.Join(s.dir, "events"))
			return strings.Contains(text, `"kind":"in-sync"`), text
		})
	}
	for _, s := range c.servers {
		s.kill()
	}
	for _, s := range c.servers {
		s.start()
	}
	c.awaitHealthy()

	var list []client.StateChange
	for _, s := range c.servers {
		list = eventsOf(t, s.command("events", "vol0", "--json").stdout)
		var reported []string
		for _, e := range list {
			if e.Order != "" && e.Order < "000000000003" { // of rosters, before all were killed
				reported = append(reported, fmt.Sprint(e.Kind, " ", e.Args["master"], e.Args["member"]))
			}
		}
		if want := []string{"created " + old.id, "master " + next.id, "excluded " + old.id, "in-sync " + old.id}; !slices.Equal(reported, want) {
			t.Errorf("server %s reports %q, want %q", s.id, reported, want)
		}
	}
	c.await(soon, "who follows has all", func() (bool, string) {
		all, followed := names(eventsOf(t, asked.command("events", "--json").stdout)), names(eventsOf(t, readIfThere(out.Name())))
		return slices.Equal(all, followed), fmt.Sprintf("\nthe logs  %q\nfollowed  %q", all, followed)
	})
}

// awaitMasterBut waits until another server than old leads the volume.
func (c *cluster) awaitMasterBut(old *server) (leads *server) {
	c.t.Helper()
	c.await(soon, "another master than "+old.id, func() (bool, string) {
		var last string
		for _, s := range c.others(old) {
			v, err := s.volume()
			if err == nil && v.Role == "master" {
				leads = s
				return true, ""
			}
			if last = "it does not answer"; err == nil {
				last = summary(v)
			}
		}
		return false, last
	})
	return leads
}
