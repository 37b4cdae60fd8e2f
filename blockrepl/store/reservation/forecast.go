package reservation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the Ledger. Does: chooses the disk for a space request, and deducts the space from a copy of the ledger.
// This file is pure.

// SpaceRequest asks for a disk, and for space on it.
type SpaceRequest struct {
	// Volume is the volume whose copy needs the space, or zero if the bytes belong to no image.
	Volume record.VolumeID
	// Request has the volume's size, the bytes that will be written, and the requirements on the disk.
	placement.Request
	// On, if not "", names the disk. The request then gets that disk without any check.
	On string
	// Except lists disks that the request must not get. Avoid lists disks that it gets only if no other disk fits.
	Except, Avoid []string
	// Insist is set if the image will be created even if no disk fits. The request gets a disk with space for its whole
	// size, or else the disk with the most space. Tags that no disk has are ignored.
	Insist bool
	// Accept, if not nil, may refuse the grant. It runs under the ledger's lock.
	Accept func(Grant) error

	// Arrived, if not nil, returns how many of the requested bytes are on the disk by now. If it is nil, the ledger
	// uses the bytes of the volume's image, once the image is on that disk. Arrived may block briefly.
	Arrived func() int64
	// Lease, if not zero, ends the reservation after that time, in case its owner has died.
	Lease time.Duration
}

// Grant is the answer to a SpaceRequest.
type Grant struct {
	// Disk is the chosen disk, with its figures from before the request.
	placement.Disk
	// PromisedBytes is the sum of the full sizes of the volumes on the disk. Unlike SizeBytes, it counts each clone in
	// full.
	PromisedBytes int64
	// OwnBytes is the size that the requesting volume was already promised on the disk. The other figures omit it.
	OwnBytes int64
	// ComingBytes is how much other work has yet to write to the disk's file system.
	ComingBytes int64
}

// Lacks returns how many bytes the disk lacks to take dataBytes without becoming full, or 0. The clients' writes wait
// once FreeBytes is down to replica.SpaceReserve.
func (g Grant) Lacks(dataBytes int64) int64 {
	if g.TotalBytes <= 0 || dataBytes <= 0 {
		return 0
	}
	return max(0, dataBytes+replica.SpaceReserve-g.FreeBytes)
}

// Forecast is a copy of the Ledger at one moment. A plan tries its space requests on a Forecast, which reserves
// nothing.
type Forecast struct {
	rows       []row
	serverTags []string
}

type row struct {
	Grant
	fileSystem uint64
}

// Disks returns the disks for images, with the reserved space deducted.
func (s *Forecast) Disks() (list []placement.Disk) {
	for i := range s.rows {
		if s.rows[i].Name != Journal {
			list = append(list, s.rows[i].Disk)
		}
	}
	return list
}

// Server returns the disks as Disks does, with the tags of their server.
func (s *Forecast) Server() placement.Server {
	return placement.Server{Tags: s.serverTags, Load: placement.Load{Disks: s.Disks()}}
}

// Coming returns how many reserved bytes have yet to be written to the file system of a disk.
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

// Take chooses the disk for a space request, and deducts the space from the forecast. The error is a
// *placement.NoDiskError, or that of SpaceRequest.Accept.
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

// charge adds sizeBytes to the sizes promised on a disk, and deducts comingBytes from the free space of all disks on
// its file system.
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

// insist chooses the disk for a request with SpaceRequest.Insist. Each time placement.ChooseDisk refuses, insist lowers
// the requested bytes or drops the tags, and tries again.
func insist(disks []placement.Disk, serverTags []string, q placement.Request) (placement.Disk, error) {
	q.Heal = true
	if d, err := placement.ChooseDisk(disks, serverTags, q); err == nil && d.FreeBytes >= q.SizeBytes {
		return d, nil // ranked by the real data; the full size of a thin volume would make every disk look crowded
	}
	q.Bytes = q.SizeBytes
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

// Key returns the key of a reservation for Ledger.Take, made from the kind of work and its subject.
func Key(work string, of any) string { return fmt.Sprint(work, " ", of) }
