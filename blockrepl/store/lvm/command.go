package lvm

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Comes from: store.go and check.go. Does: runs the program lvm, and parses its list of logical volumes. Goes
// to: the caller.

const (
	// commandWait is the time limit of an lvm command. After it the command gets SIGTERM, and SIGKILL after killWait.
	commandWait = time.Minute
	killWait    = 10 * time.Second
	// messageMax bounds the part of lvm's output that an error quotes, in bytes.
	messageMax = 400
	// listKept is how long the output of lvs is cached for opening images, so that a server with many images starts
	// quickly.
	listKept = 5 * time.Second
)

// runLVM runs a command and returns its standard output. A stopping server waits for it, because an
// interrupted command can leave a device suspended.
func runLVM(args ...string) ([]byte, error) { return runAs(privileged(), args...) }

// ErrUnprivileged is added to a failure of lvm that missing privileges may have caused.
var ErrUnprivileged = errors.New("this process lacks the privileges for LVM: run as root or, under systemd, install lvm.conf as docs/servers/lvm.md describes")

// privileged reports whether the program lvm will have the capabilities to take its locks and use the device mapper.
// lvm's exit status cannot tell, because it is 5 for any command that fails. Under root, lvm inherits the bounding set,
// which a container may restrict. Under other users it inherits only the ambient capabilities.
func privileged() bool {
	has := func(capability uintptr) bool {
		set, err := unix.PrctlRetInt(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_IS_SET, capability, 0, 0)
		if os.Geteuid() == 0 {
			set, err = unix.PrctlRetInt(unix.PR_CAPBSET_READ, capability, 0, 0, 0)
		}
		return set == 1 || err != nil // if unknown, assume so: errors then only quote lvm
	}
	return has(unix.CAP_SYS_ADMIN) && has(unix.CAP_DAC_OVERRIDE)
}

// exitFailed is lvm's exit status for a command that it has understood, and could not carry out.
const exitFailed = 5

// runAs runs an lvm command. If the command fails and privileged is false, runAs also tries to list the volume groups.
// If that fails too, or shows none, runAs adds ErrUnprivileged to the error. Otherwise lvm has got its rights in
// another way, and the failure has another cause.
func runAs(privileged bool, args ...string) ([]byte, error) {
	out, err := run(args...)
	if exit, ok := errors.AsType[*exec.ExitError](err); privileged || !ok || exit.ExitCode() != exitFailed {
		return out, err
	}
	if groups, failure := run("vgs", "--noheadings", "--options", "vg_name"); failure == nil && len(bytes.TrimSpace(groups)) > 0 {
		return nil, err
	}
	return nil, fmt.Errorf("%w; %w", err, ErrUnprivileged)
}

func run(args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandWait)
	defer cancel()
	cmd := exec.CommandContext(ctx, "lvm", args...)
	cmd.Env = append(os.Environ(), "LC_ALL=C", "LVM_SUPPRESS_FD_WARNINGS=1")
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = killWait
	var complaints bytes.Buffer
	cmd.Stderr = &complaints
	out, err := cmd.Output()
	text := strings.Join(strings.Fields(complaints.String()+" "+loggedErrors(out)), " ")
	text = text[max(0, len(text)-messageMax):]
	switch {
	case err == nil:
		return out, nil
	case errors.Is(err, exec.ErrNotFound):
		return nil, errors.New("the program lvm is missing: install lvm2")
	default:
		return nil, fmt.Errorf("lvm %s: %w: %s", args[0], err, text)
	}
}

// loggedErrors returns the errors and warnings in a JSON report. From version 2.03.26 on, lvm prints them there
// instead of on standard error.
func loggedErrors(out []byte) (text string) {
	var report struct {
		Log []struct {
			Type    string `json:"log_type"`
			Message string `json:"log_message"`
		}
	}
	if json.Unmarshal(out, &report) != nil && bytes.HasPrefix(bytes.TrimSpace(out), []byte("{")) {
		return string(out) // invalid JSON: lvm does not escape every character, and may have ended halfway
	}
	for _, line := range report.Log {
		if line.Type != "status" && line.Type != "print" {
			text += line.Message + " "
		}
	}
	return text
}

// volume is one logical volume as the command lvs lists it.
type volume struct {
	Name     string `json:"lv_name"`
	Type     string `json:"segtype"`
	Tags     string `json:"lv_tags"`
	Pool     string `json:"pool_lv"`
	Origin   string `json:"origin"`
	Bytes    string `json:"lv_size"`
	Zero     string `json:"zero"`
	Discards string `json:"discards"`
}

func (v *volume) has(tag string) bool { return slices.Contains(strings.Split(v.Tags, ","), tag) }

func (v *volume) size() int64 {
	n, _ := strconv.ParseInt(v.Bytes, 10, 64) // 0 leads to an lvextend, which reports the problem
	return n
}

// listing holds the logical volumes of one volume group by name.
type listing struct {
	at      time.Time
	volumes map[string]*volume
}

// find returns a logical volume, or nil if its volume group has none of that name. It runs lvs unless the cached list
// is younger than age. The caller holds s.commands.
func (s *Store) find(lv Name, age time.Duration) (*volume, error) {
	if l := s.listings[lv.VG]; time.Since(l.at) < age {
		return l.volumes[lv.LV], nil
	}
	out, err := s.run("lvs", "--reportformat", "json", "--binary", "--units", "b", "--nosuffix", "--options", "lv_name,segtype,lv_tags,pool_lv,origin,lv_size,zero,discards", lv.VG)
	if err != nil {
		return nil, err
	}
	// Some versions of lvs name the list "seg" instead of "lv" if the command asks for fields of segments.
	var parsed struct{ Report []struct{ LV, Seg []*volume } }
	if err := json.Unmarshal(out, &parsed); err != nil || len(parsed.Report) != 1 {
		return nil, fmt.Errorf("lvm lvs %s: unexpected output %q", lv.VG, out[:min(len(out), messageMax)])
	}
	l := listing{time.Now(), map[string]*volume{}}
	for _, v := range slices.Concat(parsed.Report[0].LV, parsed.Report[0].Seg) {
		l.volumes[v.Name] = v
	}
	s.listings[lv.VG] = l
	return l.volumes[lv.LV], nil
}

// findOwn is like find, but refuses a logical volume that is not this server's.
func (s *Store) findOwn(lv Name, age time.Duration) (*volume, error) {
	v, err := s.find(lv, age)
	if v != nil && (!v.has(s.tag) || v.Type != "thin") {
		return nil, fmt.Errorf("logical volume %s is not a thin volume with the tag %s, so this server leaves it alone", lv, s.tag)
	}
	return v, err
}

// findPool returns an error unless the thin pool exists and is set up to hold images.
func (s *Store) findPool(pool Name, age time.Duration) error {
	switch v, err := s.find(pool, age); {
	case err != nil:
		return err
	case v == nil || v.Type != "thin-pool":
		return fmt.Errorf("there is no thin pool %s; to create it: lvcreate --type thin-pool --zero y --size SIZE --name %s %s", pool, pool.LV, pool.VG)
	case v.Zero != "1":
		return fmt.Errorf("thin pool %s does not zero new chunks, so volumes would read deleted data; type: lvchange --zero y %[1]s", pool)
	case v.Discards == "ignore":
		return fmt.Errorf("thin pool %s ignores discards; deactivate it, and type: lvchange --discards passdown %[1]s", pool)
	}
	return nil
}

// change runs an lvm command that changes a volume group, and drops the group's cached list. The caller holds
// s.commands.
func (s *Store) change(vg string, args ...string) error {
	delete(s.listings, vg)
	_, err := s.run(args...)
	return err
}
