package capacity

import (
	"cmp"
	"math/rand/v2"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
)

// lossOfLargest simulates the loss of the server that holds the most data, and reports whether its copies would fit on
// the others. It returns nil if no server holds a copy, or if a server that answers does not list its disks.
func lossOfLargest(st *client.ClusterStatus) *client.ServerLoss {
	if slices.ContainsFunc(st.Servers, func(s client.ServerStatus) bool { return s.Runs() && !s.Door && len(s.Disks) == 0 }) {
		return nil
	}
	loss := client.ServerLoss{Server: largestServer(st)}
	if loss.Server == "" {
		return nil
	}
	servers := loads(st.Servers, loss.Server)
	volumes := volumesOn(st.ClusterVolumes, loss.Server)
	rng := fixedDraw()
	for i := range volumes {
		if len(volumes[i].Copies)+len(volumes[i].Async) >= len(servers) { // no server could take the copy, whatever its space
			continue
		}
		loss.Copies++
		loss.DataBytes += volumes[i].DataBytes
		if err := heal(servers, &volumes[i], loss.Server, rng); err != nil {
			loss.Reason = cmp.Or(loss.Reason, volumes[i].Name+": "+err.Error())
			loss.Unplaced++
		}
	}
	loss.Fits = loss.Unplaced == 0
	return &loss
}

// largestServer returns the server whose copies hold the most data, or else have the greatest size.
func largestServer(st *client.ClusterStatus) (id string) {
	data := map[string]int64{}
	sizes := map[string]int64{}
	for i := range st.ClusterVolumes {
		v := &st.ClusterVolumes[i]
		for _, d := range v.Disks {
			data[d.Server], sizes[d.Server] = data[d.Server]+d.UsedBytes, sizes[d.Server]+v.SizeBytes
		}
	}
	for i := range st.Servers {
		if s := st.Servers[i].Server; cmp.Or(cmp.Compare(data[s], data[id]), cmp.Compare(sizes[s], sizes[id])) > 0 {
			id = s
		}
	}
	return id
}

// loads returns the servers as healing would see them after the loss of one.
func loads(servers []client.ServerStatus, lost string) (list []placement.Server) {
	sharers := countSharers(servers, func(s *client.ServerStatus, d *client.DiskStatus) bool {
		return s.Server != lost && d.State == client.DiskOK
	})
	for i := range servers {
		s := &servers[i]
		if s.Door {
			continue
		}
		p := candidate(s)
		for _, d := range s.Disks {
			disk := ForPlacement(&d)
			disk.FreeBytes /= max(1, sharers[d.Store])
			if d.State != client.DiskJournal {
				p.Disks = append(p.Disks, disk)
			}
		}
		list = append(list, p)
	}
	return list
}

// volumesOn returns the volumes that have a copy on a server's disks, the one with the most data first. Healing does
// not replace asynchronous copies.
func volumesOn(all []client.ClusterVolume, server string) (list []placement.Volume) {
	for i := range all {
		v := &all[i]
		at := slices.IndexFunc(v.Disks, func(d client.CopyDisk) bool { return d.Server == server })
		if at < 0 {
			continue
		}
		p := describe(v)
		p.DataBytes = v.Disks[at].UsedBytes
		if slices.Contains(p.Copies, server) {
			list = append(list, p)
		}
	}
	slices.SortStableFunc(list, func(a, b placement.Volume) int { return cmp.Compare(b.DataBytes, a.DataBytes) })
	return list
}

// describe returns a volume as placement sees it, without its data.
func describe(v *client.ClusterVolume) placement.Volume {
	p := placement.Volume{Name: v.Name, SizeBytes: v.SizeBytes}
	if v.Placement != nil {
		p.Tags = v.Placement.Tags
		p.Apart = v.Placement.Apart
	}
	for _, m := range v.Roster {
		switch m.Role {
		case client.RoleWitness:
			p.Witnesses = append(p.Witnesses, m.Server)
		case client.RoleAsync:
			p.Async = append(p.Async, m.Server)
		default:
			p.Copies = append(p.Copies, m.Server)
		}
	}
	return p
}

// heal simulates the replacement of v's copy on the lost server, and subtracts the new copy's space from the chosen
// disk.
func heal(servers []placement.Server, v *placement.Volume, lost string, rng *rand.Rand) error {
	step, err := v.Replace(servers, placement.Leaver{ID: lost, Lost: true, Heal: true}, rng)
	if err != nil {
		return err
	}
	q := v.Replacing(lost)
	to := placement.Find(servers, step.To)
	q.Heal = true
	chosen, err := placement.ChooseDisk(to.Disks, to.Tags, q)
	if err != nil {
		return err
	}
	d := placement.FindDisk(to.Disks, chosen.Name)
	d.FreeBytes -= v.DataBytes
	d.SizeBytes += v.SizeBytes
	return nil
}
