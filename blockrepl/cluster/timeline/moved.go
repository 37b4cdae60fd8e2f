// Package timeline has moved to blockrepl/volume/timeline.
package timeline

import "github.com/blockrepl/blockrepl/blockrepl/volume/timeline"

// CheckHistory is timeline.CheckHistory, for package config.
var CheckHistory = timeline.CheckHistory
