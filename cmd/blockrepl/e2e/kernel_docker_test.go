package e2e

import (
	"fmt"
	"regexp"
	"strings"
)

// dockerHost is a Docker plugin in the machine. Each has its own state, as if it ran on a host of its own.
type dockerHost struct {
	r      *rig
	dir    string
	server *server
}

func (r *rig) startDockerHost(name string, s *server) *dockerHost {
	h := &dockerHost{r, "/run/docker-" + name, s}
	h.start()
	return h
}

// start runs the plugin with the capabilities of its unit.
func (h *dockerHost) start() {
	h.r.t.Helper()
	capabilities := ""
	for _, m := range regexp.MustCompile(`CAP_(\w+)`).FindAllStringSubmatch(readIfThere("../../../deploy/systemd/blockrepl-docker.service"), -1) {
		capabilities += ",+" + strings.ToLower(m[1])
	}
	h.r.m.run(`rm -f %[1]s.sock; setpriv --no-new-privs --bounding-set -all%[2]s \
		blockrepl docker serve --socket %[1]s.sock --state-dir %[1]s --admin %[3]s --nbd %[4]s >>/run/nbd8.log 2>&1 &
		echo $! >%[1]s.pid; until [ -S %[1]s.sock ]; do kill -0 $! || exit 1; sleep 0.02; done`, h.dir, capabilities, h.server.admin, h.server.nbd)
}

func (h *dockerHost) end(signal string) {
	h.r.t.Helper()
	h.r.m.run("kill -%s $(cat %[2]s.pid) && flock %[2]s true", signal, h.dir)
}

// ask sends a request for the volume "data", as Docker does, and checks the reply.
func (h *dockerHost) ask(request, id, want string) {
	h.r.t.Helper()
	body := fmt.Sprintf(`{"Name": "data", "ID": %q, "Opts": {"size": "64MiB"}}`, id)
	var reply guestResult
	if err := h.r.m.ask("POST", "/unix?socket="+h.dir+".sock&path=/VolumeDriver."+request, body, &reply); err != nil {
		h.r.t.Fatal(err)
	}
	if !strings.Contains(reply.Output, want) {
		h.r.t.Fatalf("%s at %s: got %s, want %s\n%s", request, h.dir, reply.Output, want, h.r.m.run("cat /run/nbd8.log"))
	}
}

func (h *dockerHost) mountPoint() string { return h.dir + "/mounts/data" }

func (h *dockerHost) mount(id string) {
	h.r.t.Helper()
	h.ask("Mount", id, `"Mountpoint":"`+h.mountPoint()+`/data"`)
}

// mountBeforeTheServerIsUp mounts as Docker does after a power cut: once, and too early.
func (h *dockerHost) mountBeforeTheServerIsUp(id string) {
	h.r.t.Helper()
	h.server.kill()
	var reply guestResult
	answered := make(chan error, 1)
	go func() {
		answered <- h.r.m.ask("POST", "/unix?socket="+h.dir+".sock&path=/VolumeDriver.Mount", fmt.Sprintf(`{"Name": "data", "ID": %q}`, id), &reply)
	}()
	h.await("the mount waits", "grep -q 'mount waits' /run/nbd8.log")
	h.server.start()
	if err := <-answered; err != nil || !strings.Contains(reply.Output, `"Mountpoint"`) {
		h.r.t.Fatalf("got %s, %v, want a mount", reply.Output, err)
	}
}

// write and holds use a file in the directory that containers see.
func (h *dockerHost) write(text string) {
	h.r.t.Helper()
	h.r.m.run("cd %s/data && echo %s >file && sync file", h.mountPoint(), text)
}

func (h *dockerHost) holds(text string) {
	h.r.t.Helper()
	h.r.m.run("grep -x %s %s/data/file", text, h.mountPoint())
}

func (h *dockerHost) await(what, condition string) {
	h.r.t.Helper()
	h.r.c.await(soon, what, func() (bool, string) {
		out, err := h.r.m.try(condition + " || { cat /run/nbd8.log; false; }")
		return err == nil, out
	})
}

// mountDockerVolumes moves a volume between two hosts, whose plugins and servers restart.
func (r *rig) mountDockerVolumes() {
	const done, refused = "{}", "blockrepl docker release data"
	one, two := r.startDockerHost("one", r.c.servers[0]), r.startDockerHost("two", r.c.servers[1])
	one.ask("Create", "", done)
	one.mountBeforeTheServerIsUp("db")
	one.mount("db") // docker cp
	one.write("first")

	// With the plugin and its server down, the servers know of no writer. Only the owner sector protects the mount.
	one.end("KILL")
	one.server.kill()
	one.server.start()
	two.ask("Mount", "db", refused)
	two.ask("Remove", "", refused)
	wantExit(r.t, two.server.command("volume", "resize", "docker.data", "128MiB", "--ignore-space", "--no-majority"), 0)
	one.start()
	one.write("second")
	one.await("the file system grows", fmt.Sprintf("[ $(stat -f -c %%b %s) -gt 20000 ]", one.mountPoint()))
	one.write("third")
	wantExit(r.t, two.server.command("snapshot", "create", "docker.data@crash"), 0)

	one.ask("Unmount", "db", done)
	one.ask("Unmount", "unknown", done)
	one.holds("third")
	// An agent that has a copy of all mounts does not keep the volume.
	r.m.run("unshare --mount --propagation private sh -c 'touch /run/agent; exec sleep infinity' >/dev/null 2>&1 &")
	one.await("the agent runs", "[ -e /run/agent ]")
	// A mount in another namespace keeps the volume owned, although Docker's last user has left.
	r.m.run("mkdir /fs/container && mount --bind %s/data /fs/container", one.mountPoint())
	one.ask("Unmount", "db", done)
	two.ask("Mount", "db", refused)
	r.m.run("umount /fs/container")
	one.await("the sweep releases the volume", "[ ! -e "+one.mountPoint()+" ]")

	// The volume is now as if the first host had died. The replay of its journal must not make it the owner again.
	wantExit(r.t, two.server.command("snapshot", "rollback", "docker.data@crash", "--yes", "--ignore-space", "--disconnect"), 0)
	two.ask("Mount", "db", refused)
	wantExit(r.t, two.server.command("docker", "release", "data", "--nbd", two.server.nbd), 0, "is taken from docker@host1/")
	two.mount("db")
	one.ask("Mount", "db", refused)
	two.end("TERM")
	two.holds("third")
	two.start()
	two.ask("Unmount", "db", done)
	one.ask("Remove", "", done)
	one.end("TERM")
	two.end("TERM")
	r.awaitHealthy()
}
