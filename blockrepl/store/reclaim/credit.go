package reclaim

import "time"

// creditFor is how long the journal may take to free the space of trimmed records.
const creditFor = 10 * time.Second

// credit tracks space that was freed, but that the file system does not show as free yet. Without it a server would
// delete more and more data while it waits for the first deletion to show.
type credit struct {
	grants []grant // oldest first, at most one a second
	seen   int64   // the free space at the last call of notYetShown
}

type grant struct {
	bytes int64
	at    time.Time
}

func (c *credit) add(bytes int64, now time.Time) {
	if last := len(c.grants) - 1; last >= 0 && now.Sub(c.grants[last].at) < time.Second {
		c.grants[last].bytes += bytes
		return
	}
	c.expire(now)
	c.grants = append(c.grants, grant{bytes, now})
}

func (c *credit) expire(now time.Time) {
	for len(c.grants) > 0 && (c.grants[0].bytes == 0 || now.Sub(c.grants[0].at) > creditFor) {
		c.grants = c.grants[1:]
	}
}

// notYetShown returns the freed bytes that the measurement free does not include yet. It deducts any rise of the free space
// since the last call from the credit, oldest grant first.
func (c *credit) notYetShown(free int64, now time.Time) (bytes int64) {
	c.expire(now)
	rise := max(0, free-c.seen)
	c.seen = free
	for i := range c.grants {
		paid := min(rise, c.grants[i].bytes)
		c.grants[i].bytes -= paid
		rise -= paid
		bytes += c.grants[i].bytes
	}
	return bytes
}
