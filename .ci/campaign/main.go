// Command campaign runs the tests that take too long for every change. The Makefile calls it from the repository's root,
// after it has fetched the programs and kernels that the tests need.
//
//	campaign gate [PART...]                  fixed work, which must pass; see gate.go
//	campaign search [-for TIME] [PART...]    fresh seeds, for that time or else for one whole round; see search.go
//	campaign kube [PART...]                  like the gate, for Kubernetes
//
// The work is divided into steps, which steps.go lists. A step is one run of a test binary or a command. A part is the
// steps whose names have the same first element, and has one line in the report. PART may also be the name of one step.
// Logs, results and test binaries lie in bin/campaign.
//
// The exit status is 0 if all work has passed, 1 if a step has failed or has not run, and 2 if the work could not begin.
// A search for a given time leaves steps for its next call, so it needs only one step that has passed, and no failure.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	ok, err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "campaign:", err)
		os.Exit(2)
	}
	if !ok {
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) (ok bool, err error) {
	if len(args) == 0 || !slices.Contains([]string{"gate", "search", "kube"}, args[0]) {
		return false, errors.New("usage: campaign gate|search|kube [-for TIME] [PART...]")
	}
	mode := args[0]
	flags := flag.NewFlagSet(mode, flag.ExitOnError)
	length := flags.Duration("for", 0, "how long the search runs; 0: until each step has run once")
	_ = flags.Parse(args[1:]) // exits after an error
	steps, err := stepsOf(mode)
	if err != nil {
		return false, err
	}
	if steps, err = choose(steps, flags.Args()); err != nil {
		return false, err
	}
	r, err := newRunner(".", mode, os.Stdout)
	if err != nil {
		return false, err
	}
	defer r.close()
	heading := r.heading(flags.Args())

	var results []result
	if mode == "search" {
		results, err = r.search(ctx, steps, *length)
	} else {
		results = r.gate(ctx, steps)
	}
	err = errors.Join(err, r.report(heading, results))
	if mode == "search" && *length > 0 {
		return ctx.Err() == nil && count(results, failed) == 0 && count(results, passed) > 0, err
	}
	return verdictOf(results) == passed, err
}

func stepsOf(mode string) ([]step, error) {
	if mode == "kube" {
		return kubeSteps(), nil
	}
	packages, err := testedPackages(".")
	if err != nil {
		return nil, err
	}
	if mode == "search" {
		return searchSteps(packages), nil
	}
	saved, err := savedSteps(".", searchSteps(packages))
	return append(gateSteps(packages), saved...), err
}
