package limited

import (
	"context"
	"crypto/x509"
	"maps"
	"time"
)

// Comes from: the clients of a limited door (proxy), whose certificates no server sees. Does: tells a server of each
// certificate once. Goes to: the cluster's list of certificates.

const (
	// usesMax bounds the certificates that a door remembers. When it is reached, the door forgets the reported ones. If
	// there are none, a further certificate is reported at a later use.
	usesMax = 1024
	// usedBytesMax bounds a reported certificate, so that its base64 fits into a question. A longer one is not reported.
	usedBytesMax = questionMax*3/4 - 64
	// reportAgainAfter is the pause after no server has taken a report.
	reportAgainAfter = time.Minute
)

// NoteUse has a client's certificate reported to the cluster, in the background. used may be nil.
func (c *Cluster) NoteUse(used *x509.Certificate) {
	if used == nil || len(used.Raw) > usedBytesMax {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.uses[string(used.Raw)]; known {
		return
	}
	if len(c.uses) == usesMax {
		maps.DeleteFunc(c.uses, func(_ string, reported bool) bool { return reported })
	}
	if len(c.uses) < usesMax {
		c.uses[string(used.Raw)] = false
	}
	if c.usesJob != nil {
		c.usesJob.Wake()
	}
}

// reportUses is the step of usesJob. A refusal counts as an answer, because the door may trust a CA that the servers do
// not know.
func (c *Cluster) reportUses(ctx context.Context) error {
	c.mu.Lock()
	uses := maps.Clone(c.uses)
	c.mu.Unlock()
	for der, reported := range uses {
		if reported {
			continue
		}
		a, err := c.ask(ctx, &question{Ask: askUsed, Certificate: []byte(der)}, func(*answer) bool { return true })
		if err != nil || a.Failed != "" {
			c.usesJob.WakeIn(reportAgainAfter)
			return nil // helloJob warns if no server answers
		}
		c.mu.Lock()
		c.uses[der] = true
		c.mu.Unlock()
	}
	return nil
}
