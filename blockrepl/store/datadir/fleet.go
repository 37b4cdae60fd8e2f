package datadir

import (
	"errors"
	"io/fs"
	"path/filepath"
)

// fleetFile is DATA/fleet: whether this server is draining, and how long its peers have been away. It is
// encoded like the values of persist.go, and package heal defines its content.
const fleetFile = "fleet"

// LoadFleet decodes DATA/fleet (this server's drain state and its peers' absences) into v. A missing file leaves v
// unchanged.
func LoadFleet(data string, files Files, v any) error {
	path := filepath.Join(data, fleetFile)
	b, err := readFile(files, path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return decodeMeta(path, b, v)
}

// KeepFleet durably stores v, this server's drain state and its peers' absences, in the file DATA/fleet.
func KeepFleet(data string, files Files, v any) error {
	return writeFile(files, filepath.Join(data, fleetFile), encodeMeta(fleetFile, v))
}
