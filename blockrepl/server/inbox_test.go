package server_test

import (
	. "github.com/blockrepl/blockrepl/blockrepl/server"
)

// two adds a second volume to the cluster.
func (c *cluster) two() {
	change := c.Change
	c.Change = func(o *Options) {
		second := c.Volume
		second.Name = "vol1"
		o.Volumes = append(o.Volumes, second)
		if change != nil {
			change(o)
		}
	}
}
