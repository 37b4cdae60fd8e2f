package uploader

import (
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Incarnation returns the identity under which the server stores its heartbeats.
func (s *Service) Incarnation() record.Incarnation { return s.cluster.Incarnation }

// HearProof gives the volume's archiver a proof, as a sender does that then dies.
func (s *Switch) HearProof(p *archive.Proof) { s.now.Load().up.AdoptProof(p) }

// SeemUsed has the volume's archiver take its image for one without holes.
func (s *Switch) SeemUsed() { s.now.Load().used.Store(true) }

// OccupyBases keeps the server from making a base, as another volume's long base does.
func (s *Service) OccupyBases() { s.bases <- struct{}{} }
