package overview

import (
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// foundListed is the maximum number of found images that the reason in a server's status lists. A found image is one
// that another data directory has left on a disk.
const foundListed = 3

func foundIn(servers []client.ServerStatus, uuid string) (list []client.FoundImage) {
	for i := range servers {
		for _, f := range servers[i].Found() {
			if f.UUID == uuid && uuid != "" {
				list = append(list, f)
			}
		}
	}
	return list
}

// lastImages returns the status text that lists the path, server and disk of each found image of a volume.
func lastImages(list []client.FoundImage) string {
	var parts []string
	for _, f := range list {
		parts = append(parts, fmt.Sprintf("%s on %s/%s (%s)", f.Path, f.Server, f.Disk, f.Standing))
	}
	return "its last image may be " + strings.Join(parts, " or ")
}

// AddFound adds the found images to the cluster's status, with the command that recovers a volume from them. A found
// image was left on a disk by another data directory, and may be the last copy of its volume. A volume that is known
// only from such an image is added as unreachable. Call AddFound after AddUnreachable.
func AddFound(s *client.ClusterStatus) {
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		list := foundIn(s.Servers, v.UUID)
		if len(list) == 0 || v.State == client.StateUnreachable || v.State == client.StateHealthy || v.State == client.StateDegraded {
			continue
		}
		known := finding.List(v.Findings)
		recovery := finding.Asserting("no copy in sync has kept its journal", finding.Run("volume recover", v.Name))
		next := finding.Join("; otherwise ", finding.Advise("unless a copy in sync has kept its journal: %v", recovery), known.Next())
		finding.SetVolume(v, append(known.WithoutAdvice(), finding.New(finding.KindOfState(v.State), lastImages(list), next)))
	}
	for i := range s.Servers {
		var orphans []client.FoundImage
		for _, f := range s.Servers[i].Found() {
			if f.Fate != client.FateLiving && f.Fate != client.FateRemoved && !addForgotten(s, &f) {
				orphans = append(orphans, f)
			}
		}
		nameOrphans(s, &s.Servers[i], orphans)
	}
	slices.SortFunc(s.ClusterVolumes, byName)
}

// addForgotten adds the volume of the found image f to s as unreachable, if the cluster's directory has lost the volume
// and no other volume has its name. It reports whether the image is accounted for, because its volume is now listed or
// was removed.
func addForgotten(s *client.ClusterStatus, f *client.FoundImage) bool {
	if f.Fate != client.FateUnknown || f.Cluster != "" {
		return false
	}
	list := foundIn(s.Servers, f.UUID)
	if s.VolumeByID(f.UUID) != nil ||
		slices.ContainsFunc(list, func(o client.FoundImage) bool { return o.Fate == client.FateRemoved }) {
		return true
	}
	name := slices.MaxFunc(list, func(a, b client.FoundImage) int { return a.Since.Compare(b.Since) }).Volume
	k := Known{Name: name, UUID: f.UUID, SizeBytes: f.SizeBytes, Members: []client.MemberStatus{}}
	v := k.entry("no server that answers has it in its data directory; "+lastImages(list), recoverAdvice(name))
	switch at := slices.IndexFunc(s.ClusterVolumes, func(v client.ClusterVolume) bool { return v.Name == name }); {
	case at < 0:
		s.ClusterVolumes = append(s.ClusterVolumes, v)
	// The listed namesake is only a [[volume]] section that waits to create the volume again, so replace it.
	case withoutEpoch(&s.ClusterVolumes[at]) && s.ClusterVolumes[at].State != client.StateFailed:
		s.ClusterVolumes[at] = v
	default:
		return false
	}
	return true
}

func recoverAdvice(name string) client.Advice {
	return finding.If("the data directories are lost", finding.Run("volume recover", name))
}

// nameOrphans adds the found images that belong to no listed volume to the reason in a server's status, and advises the
// command that recovers the first one.
func nameOrphans(s *client.ClusterStatus, server *client.ServerStatus, orphans []client.FoundImage) {
	if len(orphans) == 0 {
		return
	}
	var found finding.List
	for _, f := range orphans[:min(len(orphans), foundListed)] {
		of := f.Volume
		switch {
		case f.Undescribed != "":
			of = "a volume: " + f.Undescribed
		case f.Cluster != "":
			of += " in cluster " + f.Cluster
		case f.Fate == client.FateOverruled:
			of += " with the writes that an init or a forced promotion has given up"
		case f.Fate == client.FateGivenUp:
			of += ", which was given up"
		}
		image := finding.New(finding.FoundImage, fmt.Sprintf("%s on disk %s may be the last image of %s", f.Path, f.Disk, of), finding.None)
		image.Disk = f.Disk
		found = append(found, image)
	}
	if more := len(orphans) - foundListed; more > 0 {
		found = append(found, finding.New(finding.FoundImage, fmt.Sprintf("`%v` names %d more", finding.Run("disk list"), more), finding.None))
	}
	name := orphans[0].Volume
	if name == "" || s.ClusterVolume(name) != nil {
		name = freeName(s, name)
	}
	args := []string{name, "--from", orphans[0].Path}
	if orphans[0].Undescribed != "" || orphans[0].Standing == client.StandingPartial { // it has no journal; the name is free, so nothing is given up
		args = append(args, "--accept-loss")
	}
	found[0].Next = finding.Advise("to make it a volume: %v", finding.Run("volume recover", args...))
	if orphans[0].Fate == client.FateOverruled { // no step, because the command destroys data
		found[0].Next = finding.Advise("%v (`%s` would delete the image)", found[0].Next, finding.Run("disk discard", orphans[0].Path, "--accept-loss").Text)
	}
	finding.AddToServer(server, found...)
}

// freeName returns a name that no volume has.
func freeName(s *client.ClusterStatus, like string) string {
	for n := 1; ; n++ {
		if name := strings.TrimPrefix(fmt.Sprintf("%.50s-found%d", like, n), "-"); s.ClusterVolume(name) == nil {
			return name
		}
	}
}
