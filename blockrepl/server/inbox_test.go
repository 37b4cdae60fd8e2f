package server

// two adds a second volume to the cluster.
func (c *cluster) two() {
	change := c.change
	c.change = func(o *Options) {
		second := c.volume
		second.Name = "vol1"
		o.Volumes = append(o.Volumes, second)
		if change != nil {
			change(o)
		}
	}
}

func (c *cluster) connectTo(i int, volume string) *testConn {
	c.t.Helper()
	first := c.volume.Name
	c.volume.Name = volume
	defer func() { c.volume.Name = first }()
	return c.connect(i, "client")
}
