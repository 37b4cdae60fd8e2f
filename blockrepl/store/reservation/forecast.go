package reservation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the book. Does: chooses the disk for a claim, and charges it. This file is pure.

// SpaceRequest asks for a disk, and for space on it.
type SpaceRequest struct {
	// Volume is the volume whose copy needs the space, or zero if the bytes belong to no image.
	Volume record.VolumeID
	// Request has the size to promise and the bytes to come, and what the disk must offer.
	placement.Request
	// On, if not "", names the disk. The claim then gets that disk without any check.
	On string
	// Except lists disks that it must not get, and Avoid those that it gets only if no other fits.
	Except, Avoid []string
	// Insist is set if the image is made in any case. It gets a disk with space for its whole size, or else the one
	// with the most. Tags that no disk has do not count.
	Insist bool
	// Accept, if not nil, may refuse the grant. It runs under the book's lock.
	Accept func(Grant) error

	// Arrived, if not nil, returns how many of the bytes are on the disk by now. By default those are the bytes of
	// the volume's image, once that is on the disk. It may wait a moment.
	Arrived func() int64
	// Lease, if not zero, ends the entry after that time, in case its owner has died.
	Lease time.Duration
}

// Grant is the answer to a SpaceRequest.
type Grant struct {
	// Disk is the disk before the claim.
	placement.Disk
	// PromisedBytes is the sum of the full sizes on it. Unlike SizeBytes, it counts each clone in full.
	PromisedBytes int64
	// OwnBytes is the size that the claim's volume was promised there before. The other figures omit it.
	OwnBytes int64
	// ComingBytes is how much other work has yet to write to the disk's file system.
	ComingBytes int64
}

// Forecast is a copy of the book at one moment. A plan charges it, and changes nothing else.
type Forecast struct {
	rows       []row
	serverTags []string
}

type row struct {
	Grant
	fileSystem uint64
}

// Disks returns the disks for images, less the space that is booked.
func (s *Forecast) Disks() (list []placement.Disk) {
	for i := range s.rows {
		if s.rows[i].Name != Journal {
			list = append(list, s.rows[i].Disk)
		}
	}
	return list
}

// Coming returns how many bytes have yet to arrive on the file system of a disk.
func (s *Forecast) Coming(disk string) int64 {
	if r := s.find(disk); r != nil {
		return r.ComingBytes
	}
	return 0
}

func (s *Forecast) find(disk string) *row {
	if i := slices.IndexFunc(s.rows, func(r row) bool { return r.Name == disk }); i >= 0 {
		return &s.rows[i]
	}
	return nil
}

// Take chooses the disk for a claim, and charges it. The error is a *placement.NoDiskError, or that of SpaceRequest.Accept.
func (s *Forecast) Take(c SpaceRequest) (Grant, error) {
	name, err := s.choose(c)
	if err != nil {
		return Grant{}, err
	}
	r := s.find(name)
	if r == nil {
		return Grant{}, &placement.NoDiskError{Lacks: []placement.Lack{{Disk: name, Kind: placement.LacksFitness, Why: "unknown disk"}}}
	}
	grant := r.Grant
	if c.Accept != nil {
		if err := c.Accept(grant); err != nil {
			return Grant{}, err
		}
	}
	s.charge(r, c.SizeBytes, c.Bytes)
	return grant, nil
}

// charge promises a size on a disk, and deducts the coming bytes from all disks of its file system.
func (s *Forecast) charge(on *row, sizeBytes, comingBytes int64) {
	on.SizeBytes += sizeBytes
	on.PromisedBytes += sizeBytes
	for i := range s.rows {
		if r := &s.rows[i]; r == on || r.fileSystem == on.fileSystem && r.fileSystem != 0 {
			r.FreeBytes = max(0, r.FreeBytes-comingBytes)
			r.ComingBytes += comingBytes
		}
	}
}

func (s *Forecast) choose(c SpaceRequest) (string, error) {
	if c.On != "" {
		return c.On, nil
	}
	choose := placement.ChooseDisk
	if c.Insist {
		choose = insist
	}
	allowed := without(s.Disks(), c.Except)
	d, err := choose(without(allowed, c.Avoid), s.serverTags, c.Request)
	if err != nil {
		d, err = choose(allowed, s.serverTags, c.Request)
	}
	return d.Name, err
}

func without(disks []placement.Disk, names []string) []placement.Disk {
	return slices.DeleteFunc(slices.Clone(disks), func(d placement.Disk) bool { return slices.Contains(names, d.Name) })
}

// insist is placement.ChooseDisk for SpaceRequest.Insist. After each refusal it drops one requirement, and tries again.
func insist(disks []placement.Disk, serverTags []string, q placement.Request) (placement.Disk, error) {
	q.Bytes = q.SizeBytes
	q.Heal = true
	for {
		d, err := placement.ChooseDisk(disks, serverTags, q)
		none, _ := errors.AsType[*placement.NoDiskError](err)
		switch {
		case none == nil:
			return d, nil
		case none.Closest().Kind == placement.LacksSpace:
			q.Bytes -= none.Closest().Bytes
		case none.Closest().Kind == placement.LacksTag && len(q.Tags) > 0:
			q.Tags = nil
		default:
			return d, err
		}
	}
}

// Key returns the name of an entry, from the kind of work and its subject.
func Key(work string, of any) string { return fmt.Sprint(work, " ", of) }
