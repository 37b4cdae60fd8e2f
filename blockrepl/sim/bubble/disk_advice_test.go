package bubble

import (
	"context"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
)

// The operator follows the advice about disks literally. Each finding must then end, and nothing may be lost.

// technician works at one machine. It knows nothing of the fault, and takes every name and path from the advice.
type technician struct {
	f      *fleet
	m      *machine
	drives map[string]*diskstest.Drive // by the name on the drive's sticker
	broken bool                        // the drive is beyond repair
}

// handgrip is what a technician does on reading a phrase. It gets the groups of the pattern.
type handgrip struct {
	phrase *regexp.Regexp
	broken bool // it is for a drive that is beyond repair
	do     func(t *technician, words []string)
}

var handgrips = []handgrip{
	{regexp.MustCompile(`(?:mount|and) disk (\w+) at (/mnt/\w+)`), false, func(t *technician, words []string) {
		t.m.drives.Mount(words[2], t.drives[words[1]])
	}},
	{regexp.MustCompile(`free some space on the file system of (/mnt/\w+)`), false, func(t *technician, words []string) {
		t.m.drives.At(words[1]).Repair()
	}},
	{regexp.MustCompile(`look for the cause in the kernel's log.* \w/(\w+)$`), false, func(t *technician, words []string) {
		t.drives[words[1]].Repair()
	}},
	{regexp.MustCompile(`To give it up: blockrepl (disk drain \S+)$`), true, func(t *technician, words []string) {
		t.f.mustRun(t.m.name, words[1])
	}},
	// The command itself needs a real host. It creates this file.
	{regexp.MustCompile(`mount a new disk there, and type as root: blockrepl disk replace (/mnt/\w+)`), true, func(t *technician, words []string) {
		blank := diskstest.NewDrive(driveBytes).Crashable()
		if err := touch(blank, "/blockrepl-replace"); err != nil {
			t.f.fatalf("%v", err)
		}
		t.m.drives.Mount(words[1], blank)
	}},
}

// findings returns what the status says about the machine's disks.
func (t *technician) findings() (list []client.Finding) {
	ctx, cancel := context.WithTimeout(t.f.ctx, commandTimeout)
	defer cancel()
	status, err := t.m.admin().ClusterStatus(ctx, "")
	if err != nil {
		t.f.fatalf("status: %v", err)
	}
	for _, s := range status.Servers {
		list = append(list, s.Findings...)
	}
	return slices.DeleteFunc(list, func(f client.Finding) bool { return f.Kind != finding.UnusableDisk && f.Kind != finding.FullDisk })
}

// follow carries out an advice, and fails the test if it names nothing that the technician can do.
func (t *technician) follow(found client.Finding) {
	t.f.tracef("the technician reads: %s; next: %s", found.Text, found.Next.Text)
	understood := false
	for _, grip := range handgrips {
		for _, words := range grip.phrase.FindAllStringSubmatch(found.Next.Text, -1) {
			if grip.broken == t.broken {
				understood = true
				grip.do(t, words)
			}
		}
	}
	if !understood {
		t.f.fatalf("the advice is of no use: %s; next: %s", found.Text, found.Next.Text)
	}
}

// work follows advice until no finding is left. An advice that comes back has not helped.
func (t *technician) work() {
	var followed []string
	for list := t.findings(); len(list) > 0; list = t.findings() {
		if slices.Contains(followed, list[0].Next.Text) {
			t.f.fatalf("the advice has not helped: %s; next: %s", list[0].Text, list[0].Next.Text)
		}
		followed = append(followed, list[0].Next.Text)
		t.follow(list[0])
		time.Sleep(adviceAfter)
	}
}

func TestAdviceAboutADiskEndsItsFinding(t *testing.T) {
	fail := func(m *machine) { m.drives.At(mountOf("d0")).Fail() }
	unmount := func(m *machine) { m.drives.Mount(mountOf("d0"), nil) }
	for _, row := range []struct {
		name   string
		strike func(*machine)
		broken bool
	}{
		{"failed", fail, false},
		{"dead", fail, true},
		{"unmounted", unmount, false},
		{"lost", unmount, true},
		{"swapped", func(m *machine) { m.drives.Swap(mountOf("d0"), mountOf("d1")) }, false},
		{"full", func(m *machine) { m.drives.At(mountOf("d0")).Fill(0) }, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			inFleetOf(t, seedOf(), 3, 2, withDrives(2), func(f *fleet) {
				c := f.host("c")
				f.drainDisk(c, "d1", true)
				f.create("three", client.CreateRequest{})
				if !row.broken {
					f.create("sole", client.CreateRequest{Servers: []string{"c"}})
				}
				f.drainDisk(c, "d1", false)
				f.settle()
				for _, v := range f.all() {
					f.takeSnapshots(v, 2)
				}
				f.wantSnapshots()
				worker := &technician{f, c, map[string]*diskstest.Drive{"d0": c.drives.At(mountOf("d0")), "d1": c.drives.At(mountOf("d1"))}, row.broken}
				row.strike(c)
				f.until(peerTimeout, func() string { return map[bool]string{true: "the status names no disk"}[len(worker.findings()) == 0] })
				worker.work()
				f.settle()
				f.wantSnapshots()
				if list := worker.findings(); len(list) > 0 {
					f.errorf("a finding has come back: %s", list[0].Text)
				}
			})
		})
	}
}
