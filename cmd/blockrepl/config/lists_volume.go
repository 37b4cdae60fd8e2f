package config

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"

	"github.com/BurntSushi/toml"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// FileWithVolume returns the path of the configuration file if that lists the volume, and otherwise "". If path is "",
// it reads DefaultFile, which counts only if its data directory is data. It decodes only the keys that it needs.
func FileWithVolume(path, data, volume string) (string, error) {
	named := path != ""
	path = cmp.Or(path, DefaultFile)
	text, err := ReadText(path)
	if errors.Is(err, fs.ErrNotExist) && !named {
		return "", nil
	}
	cfg := struct {
		Data    string `toml:"data"`
		Volumes []struct {
			Name string `toml:"name"`
		} `toml:"volume"`
	}{Data: Default().Data}
	if err == nil {
		_, err = toml.Decode(text, &cfg)
	}
	if err != nil {
		return "", fmt.Errorf("config %s: %w", path, err)
	}
	if !named && !datadir.SameFile(cfg.Data, data) {
		return "", nil
	}
	for _, v := range cfg.Volumes {
		if v.Name == volume {
			return path, nil
		}
	}
	return "", nil
}
