package guesttest

import (
	"fmt"
	"net/netip"
	"net/rpc"
	"testing"
)

// Link is a guest's interface to the bridge. The bridge's network is 10.77.0.0/24, and addresses from 10.77.0.200 are free.
const Link = "vec0"

// Address returns the address of a guest on the bridge, which is 10.77.0.101 for guest 1. The outside has 10.77.0.1.
func Address(number int) netip.Addr {
	if number == 0 {
		return netip.AddrFrom4([4]byte{10, 77, 0, 1})
	}
	return netip.AddrFrom4([4]byte{10, 77, 0, byte(100 + number)})
}

// Guest is where a part of a test runs. Its methods use a second interface, so they work while the guest is unplugged.
type Guest struct {
	*testing.T
	Number int // from 1; the outside is 0

	ask func(Request) error
}

// joinLab connects a guest to the outside.
func joinLab(t *testing.T, number int) *Guest {
	t.Helper()
	Shell(t, fmt.Sprintf("ip address add 10.78.%d.2/24 dev vec1; ip link set vec1 up", number))
	outside, err := rpc.Dial("tcp", fmt.Sprintf("10.78.%d.1%s", number, labPort))
	if err != nil {
		t.Fatal(err)
	}
	ask := func(r Request) error { return outside.Call("Lab.Answer", r, new(bool)) }
	return &Guest{T: t, Number: number, ask: ask}
}

// Shell is like the function Shell, with a format for the script.
func (g *Guest) Shell(format string, args ...any) string {
	g.Helper()
	return Shell(g.T, fmt.Sprintf(format, args...))
}

// Tell ends every Await of the word, now and later.
func (g *Guest) Tell(word string) { g.Helper(); g.must(Request{Verb: "tell", Word: word}) }

// Await waits until a part has told the word.
func (g *Guest) Await(word string) { g.Helper(); g.must(Request{Verb: "await", Word: word}) }

// Unplug takes a guest off the bridge. The guest does not notice, because its interface keeps the carrier.
func (g *Guest) Unplug(number int) { g.Helper(); g.must(Request{Verb: "unplug", Guest: number}) }

// Plug undoes Unplug.
func (g *Guest) Plug(number int) { g.Helper(); g.must(Request{Verb: "plug", Guest: number}) }

// Crash ends a guest as a power cut does. That guest's part counts as passed.
func (g *Guest) Crash(number int) { g.Helper(); g.must(Request{Verb: "crash", Guest: number}) }

func (g *Guest) must(r Request) {
	g.Helper()
	if err := g.ask(r); err != nil {
		g.Fatalf("%s %s: %v", r.Verb, r.Word, err)
	}
}
