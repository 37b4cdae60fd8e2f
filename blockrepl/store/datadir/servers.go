package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a server of release 0.2.0, which listed the servers that joined or retired in one small file. Does: reads
// that file. Goes to: the cluster's directory.

// Joined is a server that joined or left the cluster by command.
type Joined struct {
	ID   record.ServerID `json:"id"`
	Addr string          `json:"addr"` // the host:port at which the server listens for its peers
	// Change counts the updates of this entry. The higher count wins.
	Change uint64 `json:"change"`
	Left   bool   `json:"left,omitempty"`
}

// joinedFile is DATA/servers.
type joinedFile struct {
	Version int      `json:"version"`
	Servers []Joined `json:"servers"` // sorted by id
	Sum     string   `json:"sum"`     // XXH3-64 of the JSON with an empty sum
}

const joinedVersion = 1

// ErrJoined means that the file DATA/servers is damaged. The other servers have the same list.
var ErrJoined = errors.New("the list of servers that joined is damaged; the other servers have the same list")

// JoinedFile returns the path of the file in which release 0.2.0 listed the servers that joined or left.
func JoinedFile(data string) string { return filepath.Join(data, "servers") }

func (f joinedFile) sum() string {
	f.Sum = ""
	return SumOfJSON(f)
}

// LoadJoined reads the servers that joined or left under release 0.2.0 from DATA/servers. A missing file yields an
// empty list.
func LoadJoined(data string, files Files) ([]Joined, error) {
	path := JoinedFile(data)
	b, err := readFile(files, path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var f joinedFile
	if err := json.Unmarshal(b, &f); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrJoined, path, err)
	}
	switch {
	case f.Version != joinedVersion:
		return nil, fmt.Errorf("%s has version %d, this program knows %d", path, f.Version, joinedVersion)
	case f.Sum != f.sum():
		return nil, fmt.Errorf("%w: %s: its checksum does not match", ErrJoined, path)
	}
	return f.Servers, nil
}
