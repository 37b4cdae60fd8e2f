// Package stamps finds between which two records of a volume a given time lies. It is pure.
//
// Records are ordered by their numbers. Their times come from clocks that may have been wrong, so a time has a place
// only if the records on both sides of it are in order with all others. Two records that are out of order do not show
// which of them is wrong, so Place does not guess.
package stamps

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"
)

const (
	// Slack is how far record times may run backwards and still count as in order. They run backwards a little after a
	// change of master.
	Slack = time.Second
	// FutureMax is how far in the future a time may be, to allow for another host's clock. A later one is wrong.
	FutureMax = time.Minute
)

// Stamp is the time of a record.
type Stamp struct {
	Seq  uint64
	Time time.Time
}

// Future reports whether s is more than FutureMax ahead of now, so that its clock was certainly wrong.
func (s Stamp) Future(now time.Time) bool { return s.Time.Sub(now) > FutureMax }

// Span is the place of a time: the record Before precedes it, and the record After follows it.
type Span struct {
	Before uint64 // a record number; 0: no record precedes the time
	After  uint64 // a record number; math.MaxUint64: no record follows the time
}

// ErrOutOfOrder means that a time cannot be placed among the records, because their timestamps are out of order.
var ErrOutOfOrder = errors.New("the times of the volume's records are out of order, because a clock was wrong")

// Disorder returns an ErrOutOfOrder saying that the record earlier has a later time than its successor, later. If
// later.Seq is 0, later stands for the present. safe is a record number from before the requested time, which the error
// suggests instead, or 0.
func Disorder(earlier, later Stamp, safe uint64, format func(time.Time) string) error {
	fact := fmt.Sprintf("the later number %d is dated %s", later.Seq, format(later.Time))
	if later.Seq == 0 {
		fact = fmt.Sprintf("it is %s now", format(later.Time))
	}
	next := "name a number instead of a time"
	if safe != 0 {
		next += fmt.Sprintf(", such as %d, which precedes the first later time", safe)
	}
	return fmt.Errorf("%w: number %d is dated %s, but %s; %s", ErrOutOfOrder, earlier.Seq, format(earlier.Time), fact, next)
}

// Place returns the two adjacent records of list between which the time at lies. list ascends by record number, and may
// be a sample of the records. format prints the times in the error, which wraps ErrOutOfOrder.
func Place(list []Stamp, at, now time.Time, format func(time.Time) string) (Span, error) {
	since := func(s Stamp) bool { return s.Time.After(at) && !s.Time.After(now) }
	if len(list) > 0 && now.Sub(at) < Slack && !slices.ContainsFunc(list, since) {
		return Span{list[len(list)-1].Seq, math.MaxUint64}, nil // the present follows every record, whatever its time
	}
	var before, latest, future, after Stamp
	for _, s := range list {
		switch {
		case after.Seq != 0:
			if after.Time.Sub(s.Time) > Slack {
				return Span{}, Disorder(after, s, before.Seq, format)
			}
		case s.Future(now):
			future = s
		case s.Time.After(at):
			after = s
		default:
			before = s
			future = Stamp{}
			if latest.Seq == 0 || s.Time.After(latest.Time) {
				latest = s
			}
		}
	}
	switch {
	case future.Seq != 0: // A record with a wrong, future time lies between before and after, and may have been made on either side of at.
		return Span{}, Disorder(future, Stamp{Time: now}, before.Seq, format)
	case latest.Time.Sub(before.Time) > Slack:
		return Span{}, Disorder(latest, before, latest.Seq, format)
	case after.Seq == 0:
		return Span{before.Seq, math.MaxUint64}, nil
	}
	return Span{before.Seq, after.Seq}, nil
}
