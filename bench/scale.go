package main

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"path"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"
)

const (
	cores      = "cores busy"
	waiting    = "goroutines waiting"
	locksShown = 3 // how many of the most contended locks are reported from each profile
)

var scaleVolumes = []int{1, 2, 8}

// lockProfiles names Go's two contention profiles. Beside each is the label for its stacks: where the lock was
// released, or where it was awaited.
var lockProfiles = [][2]string{{"mutex", "released in"}, {"block", "awaited in"}}

func volumesText(n int) string { return fmt.Sprint("volumes: ", n) }

// scale measures one server without slaves, with more and more volumes and threads. Then it profiles the locks under
// the largest load.
func (b *bench) scale() {
	b.use(inMemory)
	var later undo
	defer later.run()
	most := slices.Max(scaleVolumes)
	var loads []load
	for _, n := range scaleVolumes {
		loads = append(loads, load{volumesText(n), fmt.Sprint(n)})
	}
	var ways []way
	var widest *server
	for threads := 1; threads < 2*runtime.NumCPU(); threads *= 2 {
		limit := fmt.Sprint("GOMAXPROCS=", min(threads, runtime.NumCPU()))
		s := b.newSite(1, false)
		later.add(s.servers.remove)
		server := s.servers[0]
		server.wrapper = []string{"env", limit}
		widest = server
		s.start()
		for i := range most {
			s.create(volumeName(i), max(1<<20, sizeBytes()/int64(most)))
			b.fill(server.engine(volumeName(i)))
		}
		b.warm(server.engine("vol0"))
		ways = append(ways, way{limit, func(l load) figures { return server.writeTo(must(strconv.Atoi(l.options)), "") }})
	}
	b.compare(loads, ways)
	b.profileLocks(widest, most)
}

// writeTo runs a write load on the first n volumes at once. It returns their total IOPS, and how many cores the server
// kept busy.
func (s *server) writeTo(n int, options string) figures {
	var loads []fioLoad
	for i := range n {
		loads = append(loads, fioLoad{s.engine(volumeName(i)), writeDeep.plain() + options})
	}
	var rate, done float64
	before := cpuSeconds(s.proc)
	for _, f := range s.b.fioAll(loads...) {
		rate += f[iops]
		done += f[requests]
	}
	cluster{s}.settle()
	return figures{iops: rate, cores: (cpuSeconds(s.proc) - before) * rate / done}
}

// profileLocks records the functions with the most lock contention while n volumes are written.
func (b *bench) profileLocks(s *server, n int) {
	length := math.Ceil(2 * *seconds)
	var profiles errgroup.Group
	texts := make([]string, len(lockProfiles))
	for i, p := range lockProfiles {
		profiles.Go(func() error {
			return catch(func() { texts[i] = string(s.profile(fmt.Sprintf("%s?debug=1&seconds=%g", p[0], length))) })
		})
	}
	defer profiles.Wait()
	s.writeTo(n, lasting(length / *seconds))
	check(profiles.Wait())
	for i, p := range lockProfiles {
		waits := lockWaits(texts[i])
		places := slices.SortedFunc(maps.Keys(waits), func(x, y string) int { return cmp.Compare(waits[y], waits[x]) })
		for _, place := range places[:min(len(places), locksShown)] {
			b.add(place, p[0], figures{waiting: waits[place] / length})
		}
	}
}

// lockWaits returns the seconds that goroutines have waited for locks, by the function that uses the lock. It reads
// the text form of a mutex or block profile, and skips waits for channels and conditions: those are mostly idle time.
func lockWaits(profile string) map[string]float64 {
	waits := map[string]float64{}
	var perSecond, cycles float64
	var locked bool
	for line := range strings.Lines(profile) {
		words := strings.Fields(line)
		switch rate, isRate := strings.CutPrefix(strings.TrimSpace(line), "cycles/second="); {
		case isRate:
			perSecond = must(strconv.ParseFloat(rate, 64))
		case len(words) > 2 && words[2] == "@":
			cycles = must(strconv.ParseFloat(words[0], 64))
			locked = false
		case len(words) > 2 && words[0] == "#" && cycles > 0:
			function, _, _ := strings.Cut(words[2], "+")
			if strings.Contains(function, "Mutex).") || strings.HasPrefix(function, "runtime.unlock") {
				locked = true
				continue
			}
			if locked {
				waits[path.Base(strings.Replace(function, "/v2.", ".", 1))] += cycles / perSecond
			}
			cycles = 0
		}
	}
	if perSecond == 0 {
		failf("read a profile of locks: %s", lastLines(profile))
	}
	return waits
}

func (r *result) scaleTables() string {
	head := []string{"4 KiB writes a second; " + cores}
	for _, s := range r.Samples {
		if s.Figures[cores] > 0 && !slices.Contains(head, s.Peer) {
			head = append(head, s.Peer)
		}
	}
	var rates, locks [][]string
	for _, n := range scaleVolumes {
		row := []string{volumesText(n)}
		for _, way := range head[1:] {
			row = append(row, pair(r.figure(volumesText(n), way, iops), r.figure(volumesText(n), way, cores)))
		}
		rates = append(rates, row)
	}
	for _, p := range lockProfiles {
		for _, s := range r.Samples {
			if s.Peer == p[0] {
				locks = append(locks, []string{p[1] + " `" + s.Job + "`", p[0], fmt.Sprintf("%.2f", s.Figures[waiting])})
			}
		}
	}
	return table(head, rates) + table([]string{"the lock that is", "profile", waiting + ", on average"}, locks)
}
