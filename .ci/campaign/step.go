package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// step is one run of a test binary or a command. Its work is fixed by its seed, so that a failure can be repeated.
type step struct {
	name string // PART, or PART/ANYTHING

	pkg    string // the directory of the package whose tests run, or "" for a bare command
	build  build
	load   load
	tests  string // a pattern for -test.run
	args   string // further flags, in which $SEED stands for the seed, and $PLANS for the directory of failed plans
	shard  int    // of the package's tests, only those with this remainder run
	shards int    // the divisor for shard, or 0 for all tests

	required []string // for each of these prefixes, a test must pass

	command []string // with pkg, the test binary and its flags are appended to it
	env     []string
	seed    uint64 // 0: the tests' fixed seeds

	// reads names the files and directories that child processes read. The files that a test binary opens itself are found
	// without that.
	reads    []string
	program  bool // the tests run the program blockrepl
	busy     bool // two busy loops run beside the step
	cleansUp bool // the step may make mounts or network devices, which would stay if the end of a search cut it off
	limit    time.Duration
}

// load says how a step uses the processors, and so which steps may run beside it.
type load int

const (
	computing  load = iota // keeps one processor busy
	simulating             // likewise, but in virtual time, so the step runs at idle priority
	waiting                // has deadlines in real time, and mostly sleeps
	alone                  // has short deadlines in real time, so only simulators may run beside it
)

func (s step) part() string {
	part, _, _ := strings.Cut(s.name, "/")
	return part
}

// fileName is the name of the step's log and stored result.
func (s step) fileName() string { return strings.ReplaceAll(s.name, "/", "-") }

// only restricts the step to the tests whose names have one of the prefixes, and requires a test for each prefix.
func (s step) only(prefixes ...string) step {
	s.tests, s.required = "^("+strings.Join(prefixes, "|")+")", prefixes
	return s
}

// inShards divides the step's tests among n steps.
func (s step) inShards(n int) []step {
	if n <= 1 {
		return []step{s}
	}
	steps := slices.Repeat([]step{s}, n)
	for i := range steps {
		steps[i].name += "/" + strconv.Itoa(i+1)
		steps[i].shard, steps[i].shards = i, n
	}
	return steps
}

// choose returns the steps that the names select, or all steps if there is no name.
func choose(steps []step, names []string) ([]step, error) {
	selects := func(name string, s step) bool { return s.name == name || s.part() == name }
	for _, name := range names {
		if !slices.ContainsFunc(steps, func(s step) bool { return selects(name, s) }) {
			return nil, fmt.Errorf("there is no part %q; there are: %s", name, strings.Join(partsOf(steps), " "))
		}
	}
	return slices.DeleteFunc(steps, func(s step) bool {
		return len(names) > 0 && !slices.ContainsFunc(names, func(name string) bool { return selects(name, s) })
	}), nil
}

func partsOf[S interface{ part() string }](steps []S) (parts []string) {
	for _, s := range steps {
		if !slices.Contains(parts, s.part()) {
			parts = append(parts, s.part())
		}
	}
	return parts
}

// exactly returns the pattern that matches the named tests and no others.
func exactly(tests []string) string { return "^(" + strings.Join(tests, "|") + ")$" }
