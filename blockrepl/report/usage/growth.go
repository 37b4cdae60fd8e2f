package usage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// A timer samples each disk's used space, and the samples carry no timestamp. So "the last day" is the last 24 hours
// for which the server has run, and neither a restart nor a jump of the wall clock can stretch or shrink it.

const (
	sampleEvery = 10 * time.Minute
	// samplesMax is how many samples are kept per disk. It makes the oldest sample a day older than the newest.
	samplesMax = int(24*time.Hour/sampleEvery) + 1
	// samplesMin is how many samples a disk needs before its growth is reported.
	samplesMin = int(6*time.Hour/sampleEvery) + 1

	growthFile    = "growth.json"
	growthVersion = 1
	growthFileMax = 1 << 20 // bytes; enough for 300 disks
)

// series holds the periodic samples of a disk's used bytes, oldest first.
type series []int64

func (s series) with(used int64) series {
	return append(slices.Clone(s[max(0, len(s)+1-samplesMax):]), used)
}

// growth returns by how many bytes the disk's use has grown from the first sample to the last, or 0 if there are too
// few samples. A series of less than a day is not extrapolated, so that a burst of writes counts only once.
func (s series) growth() int64 {
	if len(s) < samplesMin {
		return 0
	}
	return s[len(s)-1] - s[0]
}

// hourGrowth returns by how many bytes the disk's use has grown in the last hour, or since the first sample.
func (s series) hourGrowth() int64 {
	if len(s) == 0 {
		return 0
	}
	return s[len(s)-1] - s[max(0, len(s)-1-int(time.Hour/sampleEvery))]
}

// stored is the content of growthFile.
type stored struct {
	Version int               `json:"version"`
	Disks   map[string]series `json:"disks"`
}

// FollowGrowth loads the saved samples, and adds the background job that samples the disks' used space. A failure to
// read or write the samples is only logged, because they serve only as advice.
func (m *Meter) FollowGrowth() {
	if err := m.load(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.Logger.Warn("the saved history of disk usage cannot be read, so the growth of the disks is measured anew", "err", err)
	}
	m.Jobs.Add(jobs.Kind{Name: "sample growth", Routine: true, Every: sampleEvery, Warn: "the growth of the disks cannot be saved; only the forecast of when they are full is affected"}, m.sample)
}

func (m *Meter) sample(ctx context.Context) error {
	disks := m.Disks(ctx)
	next := map[string]series{}
	if len(disks) == 0 || ctx.Err() != nil {
		return nil
	}
	m.mu.Lock()
	for _, d := range disks {
		if d.State != client.DiskFailed { // Forget the samples of a failed disk, because another disk may take its place.
			next[d.Name] = m.samples[d.Name].with(d.UsedBytes())
		}
	}
	m.samples = next
	m.mu.Unlock()
	text, err := json.Marshal(stored{growthVersion, next})
	if err != nil {
		return err
	}
	return atomicfile.Write(m.Files, filepath.Join(m.Data, growthFile), text)
}

func (m *Meter) load() error {
	path := filepath.Join(m.Data, growthFile)
	f, err := m.Files.Open(path)
	if err != nil {
		return err
	}
	defer f.Close() // the file was only read, so an error does not matter
	var s stored
	if err := json.NewDecoder(io.NewSectionReader(f, 0, growthFileMax)).Decode(&s); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	if s.Version != growthVersion {
		return fmt.Errorf("read %s: unknown version %d", path, s.Version)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, list := range s.Disks {
		m.samples[name] = list[max(0, len(list)-samplesMax):]
	}
	return nil
}
