package main

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
)

// stages holds the sums and counts of the servers' latency histograms, by server, metric and labels.
type stages map[string]struct{ seconds, count float64 }

// readStages scrapes the servers if -stages is set.
func (b *bench) readStages(c cluster) stages {
	all := stages{}
	if b.stages {
		for _, s := range c {
			all.parse(s.id, string(s.get("/metrics")))
		}
	}
	return all
}

var histogramLine = regexp.MustCompile(`(?m)^blockrepl_(\w+)_seconds_(sum|count)\{(.*)\} (\S+)$`)

func (all stages) parse(server, metrics string) {
	for _, m := range histogramLine.FindAllStringSubmatch(metrics, -1) {
		key := server + " " + m[1]
		for label := range strings.SplitSeq(m[3], ",") {
			if name, value, _ := strings.Cut(label, "="); name != "volume" && name != "cluster" {
				key += " " + strings.Trim(value, `"`)
			}
		}
		st := all[key]
		if n := must(strconv.ParseFloat(m[4], 64)); m[2] == "sum" {
			st.seconds = n
		} else {
			st.count = n
		}
		all[key] = st
	}
}

// since returns the mean microseconds of each stage that has run since before.
func (all stages) since(before stages) map[string]float64 {
	means := map[string]float64{}
	for key, a := range all {
		if b := before[key]; a.count > b.count {
			means[key] = (a.seconds - b.seconds) / (a.count - b.count) * 1e6
		}
	}
	return means
}

// profileServer writes a CPU profile for the length of a load if -profile is set. Profiling costs a few
// percent, so the figures of such a run are not comparable.
func (b *bench) profileServer(s *server, of *Sample) {
	if b.profile != "" {
		check(os.MkdirAll(b.profile, 0o755))
		profile := s.get(fmt.Sprint("/debug/pprof/profile?seconds=", max(1, int(b.seconds))))
		check(os.WriteFile(fmt.Sprintf("%s/%s-%s-%s.pprof", b.profile, of.Job, of.Peer, s.id), profile, 0o644))
	}
}
