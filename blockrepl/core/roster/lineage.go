package roster

import "strconv"

// InitSettings returns the settings that mark a volume as created by the `volume init` with that id. An init keeps the
// volume's uuid, so only this id tells the new content from an image of the former one.
func InitSettings(id uint64) Settings { return Settings("").With(KeyInit, strconv.FormatUint(id, 36)) }

// Lineage returns the id of the volume's init, or 0 if it had none, followed by the ids of its forks.
func (r *Roster) Lineage() []uint64 {
	first, _ := strconv.ParseUint(r.Settings.Get(KeyInit), 36, 64) // a missing key parses as 0
	ids := []uint64{first}
	for _, f := range r.Forks {
		ids = append(ids, f.ID)
	}
	return ids
}
