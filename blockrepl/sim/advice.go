package sim

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
)

// The simulated operators of this package and of package bubble follow the advice in a volume's status. They read it as
// data, just as a person would follow the sentence that package explain renders from it.

// Commands returns the advised commands that change something.
func Commands(next []health.Advice) []health.Advice {
	return slices.DeleteFunc(slices.Clone(next), func(a health.Advice) bool { return !a.Command() })
}

// Here returns the advised commands that must be typed on the server that gave the advice.
func Here(next []health.Advice) []health.Advice {
	return slices.DeleteFunc(Commands(next), func(a health.Advice) bool { return len(a.At) > 0 || a.Highest })
}

// Advises reports whether the advice in next includes any of the actions in do.
func Advises(next []health.Advice, do ...health.Do) bool {
	return slices.ContainsFunc(next, func(a health.Advice) bool { return slices.Contains(do, a.Do) })
}

// Restarts reports whether status v advises restarting the server that reported it.
func Restarts(v *replica.Status) bool {
	return slices.ContainsFunc(v.Next, func(a health.Advice) bool {
		switch a.Do {
		case health.DoFindRecord, health.DoRestoreImage, health.DoConfigure, health.DoUnconfigure:
			return true
		case health.DoRepairDisk, health.DoRestore:
			return slices.Contains(a.Servers, v.Self)
		}
		return false
	})
}

// Serves reports whether the volume serves clients, in which case any advice is optional.
func Serves(v *replica.Status) bool { return v.State == health.Healthy || v.State == health.Degraded }
