package writers

import (
	"hash/fnv"
	"slices"
)

// A client that was cut off keeps asking for its volume's name, and does not look at what it gets. So the bars of a volume
// pass to the next volume of its name. In such a Bar, Token is the lowest token that may write, and a Bar without a token
// stands for a client that has none.

// Anybody is the identity in the Bar of a volume whose clients were unknown when it was removed. That bar applies to every
// client that may be one of those, whatever its name and token.
const Anybody = "*"

// LegacyMax bounds the bars that pass to the next volume. Inherited ones are dropped first.
const LegacyMax = 128

// Legacy returns the bars for the next volume of this one's name. They shut out the clients that still use this volume,
// and those that it refuses. inherited holds the bars that this volume has got from the previous one.
func (t *ClientMap) Legacy(inherited []Bar, shared bool) (bars []Bar) {
	add := func(b Bar) {
		isAsStrict := func(o Bar) bool {
			return o.Identity == b.Identity && (o.Token == 0) == (b.Token == 0) && o.Token >= b.Token
		}
		if len(bars) < LegacyMax && !slices.ContainsFunc(bars, isAsStrict) {
			bars = append(bars, b)
		}
	}
	for _, b := range t.Stayers() {
		if b.Token != 0 {
			b.Token++
		}
		add(b)
	}
	for _, a := range t.Arrivals {
		if a.Token == 0 {
			add(Bar{Identity: a.Identity})
		}
	}
	for _, e := range t.Entries {
		if e.Standing == Barred {
			add(Bar{Identity: e.Identity})
		}
		if e.Token == 0 || e.Gen != 0 && !slices.Contains(t.Staying, e.Gen) { // such a client names its volume's id
			continue
		}
		if _, lost := t.TakenFrom(Tenure{Identity: e.Identity, Token: e.Token}, shared); lost {
			e.Token++
		}
		add(Bar{e.Identity, e.Token})
	}
	for _, b := range inherited {
		if b.Token != 0 || !t.hasLifted(b.Identity) {
			add(b)
		}
	}
	return bars
}

// Inheritance is what the bars of a previous volume mean for one client.
type Inheritance struct {
	Barred  bool   // it may not write without a token, unless that bar is lifted
	Unknown bool   // the bar on Anybody applies, unless it is lifted
	Lowest  uint64 // the lowest token that may write
}

// InheritanceOf selects the bars of a client identity.
func InheritanceOf(identity string, bars []Bar) (in Inheritance) {
	for _, b := range bars {
		in.Unknown = in.Unknown || b == Bar{Identity: Anybody}
		if b.Identity == Identity(identity) {
			in.Barred = in.Barred || b.Token == 0
			in.Lowest = max(in.Lowest, b.Token)
		}
	}
	return in
}

// InheritsBar reports whether the client identity is barred by in. Only `volume admit` lifts that bar. A write under the
// identity does not, because another program may have the same name or address.
func (t *ClientMap) InheritsBar(identity string, in Inheritance) bool {
	return in.Barred && !t.hasLifted(identity)
}

// BarsAnybody reports whether the bar on Anybody is in force for a client.
func (t *ClientMap) BarsAnybody(in Inheritance) bool { return in.Unknown && !t.hasLifted(Anybody) }

func (t *ClientMap) hasLifted(identity string) bool {
	return slices.Contains(t.Lifted, hashOf(identity))
}

// lift notes that an inherited bar is lifted. Beyond LegacyMax, the bar that was lifted first applies again.
func (t *ClientMap) lift(identity string) {
	if !t.hasLifted(identity) {
		t.Lifted = append(slices.Clone(t.Lifted[max(0, len(t.Lifted)+1-LegacyMax):]), hashOf(identity))
	}
}

// hashOf stands for an identity in ClientMap.Lifted, because the entries may leave no room for more names.
func hashOf(identity string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(Identity(identity))) // never fails
	return h.Sum64()
}
