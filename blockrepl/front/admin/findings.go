package admin

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
)

// Comes from: a status that is already reduced to what its reader may see. Does: lists its findings. Goes to: GET
// /v1/status and the metrics.

func withFindings(s client.ClusterStatus) client.ClusterStatus {
	s.Findings = concern.Of(&s)
	return s
}

func withLocalFindings(s client.Status) client.Status {
	return withFindings(client.ClusterStatus{Status: s}).Status
}

// findings exports a series for each kind of finding and each subject that has one.
func (e exporter) findings(list []client.Finding) {
	type series struct{ kind, severity, subject, name string }
	counts := map[series]float64{}
	for _, f := range list {
		for _, name := range f.Subject.Names {
			counts[series{string(f.Kind), string(f.Severity), string(f.Subject.Type), name}]++
		}
	}
	for s, n := range counts {
		// The label is not called severity, because alert rules set that one to route their alerts.
		e.with("kind", s.kind).with("level", s.severity).with("subject", s.subject).with("name", s.name).
			Gauge("findings", n, "Findings in the cluster's status, by kind, severity (level) and subject.")
	}
}
