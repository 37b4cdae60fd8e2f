package main

import (
	"encoding/xml"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// Bug: two recipes had no token, so an old QEMU could reconnect and overwrite its successor.
func TestTidyRecipesOfNamedClientsHaveAToken(t *testing.T) {
	export := regexp.MustCompile("\\w(\\?|%3F)[^\\s'\"`,]*(client=|reconnects)[^\\s'\"`,]*")
	found := 0
	for _, pattern := range []string{"README.md", "docs/*.md", "docs/*/*.md", "deploy/examples/*"} {
		paths, _ := filepath.Glob(filepath.Join(repository, pattern)) // the pattern is valid
		for _, path := range paths {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			for _, name := range export.FindAllString(string(text), -1) {
				found++
				if !strings.Contains(name, "token=") {
					t.Errorf("%s: the export name …%s has no token", path, name)
				}
			}
		}
	}
	if found == 0 {
		t.Error("found no export name")
	}
}

func TestLibvirtExampleGivesEachQEMUAHigherToken(t *testing.T) {
	examples := filepath.Join(repository, "deploy/examples")
	text, err := os.ReadFile(filepath.Join(examples, "libvirt-vm.xml"))
	if err != nil {
		t.Fatal(err)
	}
	var domain struct {
		Emulator string `xml:"devices>emulator"`
		Args     []struct {
			Value string `xml:"value,attr"`
		} `xml:"commandline>arg"`
	}
	if err := xml.Unmarshal(text, &domain); err != nil {
		t.Fatal(err)
	}
	// libvirt passes a <disk> as JSON.
	args := []string{"-name", "a  *", "", "-blockdev", `{"driver":"nbd","export":"vol1?client=vm1&reconnects&token=now"}`}
	for _, arg := range domain.Args {
		args = append(args, arg.Value)
	}
	bin := t.TempDir()
	if err := os.WriteFile(filepath.Join(bin, "qemu-system-x86_64"), []byte("#!/bin/sh\nprintf '%s\\n' \"$@\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	number := regexp.MustCompile(`&token=(\d+)`)
	var last uint64
	for range 3 {
		cmd := exec.CommandContext(t.Context(), "bash", append([]string{filepath.Join(examples, filepath.Base(domain.Emulator))}, args...)...)
		cmd.Env = []string{"PATH=" + bin}
		out, err := cmd.CombinedOutput()
		tokens := number.FindAllStringSubmatch(string(out), -1)
		if err != nil || len(tokens) != 2 {
			t.Fatalf("got %q, %v, want a token for each of two disks", out, err)
		}
		if want := strings.ReplaceAll(strings.Join(args, "\n")+"\n", "&token=now", tokens[0][0]); string(out) != want {
			t.Errorf("got the arguments %q, want %q", out, want)
		}
		token, err := strconv.ParseUint(tokens[0][1], 10, 64)
		if err != nil || token <= last {
			t.Fatalf("got the token %d, %v, want more than %d", token, err, last)
		}
		last = token
	}
}
