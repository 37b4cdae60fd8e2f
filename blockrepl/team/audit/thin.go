package audit

import (
	"bytes"
	"maps"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
)

// Comes from: a lane that is too long. Does: deletes the oldest lines of the team that has the most, so that one team's
// commands push out nobody else's. Goes to: store.go. Readers see a gap, as after any other deletion.

// team returns the ids of the projects whose operator or NBD client has caused the line, or "". It searches the JSON,
// because decoding every line would slow down the start. No text can imitate a field, since JSON escapes its quotes.
func (l *line) team() string {
	_, rest, found := bytes.Cut(l.entry, []byte(`"sender":{"limited":true,"projects":["`))
	ids, _, _ := bytes.Cut(rest, []byte(`"]`))
	if !found && bytes.Contains(l.entry, []byte(`"actor":{"kind":"client"`)) {
		_, rest, _ = bytes.Cut(l.entry, []byte(`"project_id":"`))
		ids, _, _ = bytes.Cut(rest, []byte(`"`))
	}
	return string(ids)
}

// thinLargestTeam frees some of a lane, and returns the bytes. It frees nothing if the admins have the most lines. It
// leaves the beginnings alone, because a gap among them closes the commands of all teams.
func (s *store) thinLargestTeam(in lane) (freed int64) {
	var tally fair.Tally
	for _, f := range s.files[in] {
		for team, n := range f.bytesOf {
			tally.Add(team, n)
		}
	}
	team := tally.Largest()
	closed := s.files[in][:len(s.files[in])-1]
	i := slices.IndexFunc(closed, func(f *file) bool { return f.bytesOf[team] > 0 })
	if in == beginnings || team == "" || i < 0 {
		return 0
	}
	freed, err := s.thin(in, closed[i], team)
	if err != nil {
		s.log.Warn("a project's entries cannot be deleted from the full audit trail, so the oldest of all go", "err", err)
		return 0
	}
	return freed
}

// thin replaces f by a file without the lines of a team.
func (s *store) thin(in lane, f *file, team string) (freed int64, err error) {
	if len(f.bytesOf) == 1 {
		return f.size, s.remove(in, f)
	}
	path := s.path(in, f)
	text, err := logfile.Read(s.fs, path, 0, f.size)
	if err != nil {
		return 0, err
	}
	kept := []byte(header + "\n")
	for row := range bytes.Lines(text) {
		if l, ok := parseLine(row); ok && l.team() != team {
			kept = append(kept, row...)
		}
	}
	f.thinned.Store(true)
	if err := s.replace(path, kept); err != nil {
		return 0, err
	}
	freed = f.size - int64(len(kept))
	f.size -= freed
	delete(f.bytesOf, team)
	s.mergeBlocks(in, f)
	return freed, nil
}

// replace gives a file a new content. A crash leaves the old content or the new, and both are valid.
func (s *store) replace(path string, text []byte) error {
	draft := filepath.Join(s.dir, "draft")
	if err := logfile.Append(s.fs, draft, 0, text); err != nil {
		return err
	}
	return s.fs.Rename(draft, path)
}

// mergeBlocks replaces the blocks of a thinned file by one.
func (s *store) mergeBlocks(in lane, f *file) {
	s.mu.Lock()
	defer s.mu.Unlock()
	merged := &block{path: s.path(in, f), before: position{}, last: position{}, file: f}
	for i, b := range slices.Backward(s.blocks[in]) {
		if b.file == f {
			maps.Copy(merged.before, b.before)
			merged.last.advance(b.last)
			s.blocks[in][i] = merged
		}
	}
	s.blocks[in] = slices.Compact(s.blocks[in])
}
