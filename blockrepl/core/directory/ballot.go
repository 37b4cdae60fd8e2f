package directory

import (
	"cmp"
	"errors"
	"math"
	"slices"
)

// Ballot orders the commands that change a setting (rule N14). Token is random, and tells concurrent commands apart.
type Ballot struct {
	Number uint64 `json:"number"`
	Token  uint64 `json:"token"`
}

// Compare orders two ballots.
func (b Ballot) Compare(o Ballot) int {
	return cmp.Or(cmp.Compare(b.Number, o.Number), cmp.Compare(b.Token, o.Token))
}

// Ballots says where a kind of setting keeps its ballots.
type Ballots[T any] struct {
	// Stamp records in a value the ballot under which it is stored, and Version returns that ballot's number.
	Stamp   func(*T, Ballot)
	Version func(*T) uint64
	// Floor is for settings that can be deleted. It returns a number above those of the setting's deleted versions.
	Floor func(*Metadata, *T) uint64
	// Promise and Promised are only for the kinds whose released format has the promise inside the entry. Promise returns
	// a value with the same key that holds nothing but the promise. Other kinds get an entry of the kind Promise.
	Promise  func(*T, Ballot) T
	Promised func(*T) Ballot
}

// Promise is the entry with the highest ballot that was promised for a setting. It is an entry of its own, so that a
// server can vote on a kind that it does not know.
//
// Such a setting records only the number of its ballot, so two commands must never both win one number. Two promises of
// one number therefore merge into a contested one, which overtakes both. The commands' majorities share a server, and
// the command that reaches this server second learns of the contest.
type Promise struct {
	Setting Key    `json:"id"`
	Number  uint64 `json:"version"`
	Token   uint64 `json:"token"`
}

// contested is the token of a number that two commands have asked for. No command has this token.
const contested = math.MaxUint64

func init() {
	Define(Kind[Promise]{
		Name:      "promise",
		Key:       func(p *Promise) Key { return PromiseKey(p.Setting) },
		Check:     (*Promise).check,
		Merge:     (*Promise).merge,
		Overtakes: func(stored, sent *Promise) bool { return stored.ballot().Compare(sent.ballot()) > 0 },
	})
}

// PromiseKey returns the key of the Promise for a setting.
func PromiseKey(setting Key) Key { return KeyOf("promise", string(setting)) }

func (p *Promise) ballot() Ballot { return Ballot{Number: p.Number, Token: p.Token} }

func (p *Promise) merge(o *Promise) Promise {
	if p.Number == o.Number && p.Token != o.Token {
		return Promise{Setting: p.Setting, Number: p.Number, Token: contested}
	}
	return *Later(cmp.Compare(p.Number, o.Number), p, o)
}

func (p *Promise) check() error {
	if p.Setting == "" || p.Number == 0 {
		return errors.New("a promise lacks its setting or its number")
	}
	return nil
}

// IsSame reports whether two values of a setting have the same version and content. Their promises may differ.
func (k *Kind[T]) IsSame(a, b T) bool {
	sameVersion := k.Ballots.Version(&a) == k.Ballots.Version(&b)
	k.Ballots.Stamp(&a, Ballot{})
	k.Ballots.Stamp(&b, Ballot{})
	return sameVersion && CompareEncoded(a, b) == 0
}

// Outranks reports whether a ballot's number is above the stored versions of settings. Only their keys matter.
func (k *Kind[T]) Outranks(t *Metadata, b Ballot, settings ...T) bool {
	return !slices.ContainsFunc(settings, func(setting T) bool {
		stored, _ := Lookup[T](t, k.Key(&setting))
		return k.Ballots.Version(&stored) >= b.Number
	})
}

// NextNumber returns a ballot's number above all that were stored or promised for settings. Only their keys matter.
func (k *Kind[T]) NextNumber(t *Metadata, settings ...T) uint64 {
	var highest uint64
	for _, setting := range settings {
		stored, _ := Lookup[T](t, k.Key(&setting))
		promise, _ := Lookup[Promise](t, PromiseKey(k.Key(&setting)))
		highest = max(highest, k.Ballots.Version(&stored), promise.Number)
		if k.Ballots.Promised != nil {
			highest = max(highest, k.Ballots.Promised(&stored).Number)
		}
		if k.Ballots.Floor != nil {
			highest = max(highest, k.Ballots.Floor(t, &setting))
		}
	}
	return highest + 1
}

// NextBallot returns a ballot with the NextNumber.
func (k *Kind[T]) NextBallot(t *Metadata, random uint64, settings ...T) Ballot {
	return Ballot{Number: k.NextNumber(t, settings...), Token: min(random, contested-1)}
}

// Promises returns the entries that promise a ballot for the settings that have the keys of values.
func (k *Kind[T]) Promises(b Ballot, values []T) (entries []Entry) {
	for _, value := range values {
		if k.Ballots.Promise != nil {
			entries = append(entries, EntryOf(k.Ballots.Promise(&value, b)))
		} else {
			entries = append(entries, EntryOf(Promise{Setting: k.Key(&value), Number: b.Number, Token: b.Token}))
		}
	}
	return entries
}

// Proposal returns the entries that store values under a ballot. They repeat the promise, so that a higher promise
// overtakes them.
func (k *Kind[T]) Proposal(b Ballot, values []T) (entries []Entry) {
	if k.Ballots.Promise == nil {
		entries = k.Promises(b, values)
	}
	for _, value := range values {
		k.Ballots.Stamp(&value, b)
		entries = append(entries, EntryOf(value))
	}
	return entries
}
