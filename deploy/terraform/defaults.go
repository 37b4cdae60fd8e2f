package main

import (
	"encoding/json"
	"strconv"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// An argument that the configuration leaves out has the value that a new resource would get. Each function returns
// those values for one kind, without the arguments that cannot change. seen is the servers' last answer.

func whole(n int64) json.Number { return json.Number(strconv.FormatInt(n, 10)) }

// emptyValues returns the empty value of each named field.
func (all fields) emptyValues(names ...string) object {
	o := object{}
	for _, name := range names {
		o[name] = empty[all[name].shape]
	}
	return o
}

// volumeDefaultInputs names the arguments from which volumeDefaults derives a default.
var volumeDefaultInputs = map[string][]string{"follow": {"servers"}, "heal_after_seconds": {"servers", "image"}}

func volumeDefaults(all fields, config, seen object) object {
	const day = 24 * 60 * 60
	o := all.emptyValues("history_seconds", "snapshots", "iops", "bandwidth_bytes", "heal_after_seconds", "tags", "apart", "label", "group")
	o["keep_bytes"], o["scrub_every_seconds"], o["backup"] = whole(4<<30), whole(30*day), true
	if voters := len(seen.list("servers")) + len(seen.list("witnesses")); voters >= 3 {
		o["on_degraded"] = "majority"
	} else if voters > 0 {
		o["on_degraded"] = "suspend"
	}
	o["follow"] = "off"
	if len(config.list("servers")) == 0 {
		o["follow"] = "master"
		if config.text("image") == "" {
			o["heal_after_seconds"] = whole(60 * 60)
		}
	}
	return o
}

func snapshotDefaults(all fields, _, _ object) object { return all.emptyValues("held") }

func shareDefaults(all fields, _, _ object) object {
	return all.emptyValues("allow", "root_squash", "rules", "look_up_groups", "initiators", "lease_seconds")
}

func projectDefaults(all fields, _, _ object) object {
	o := all.emptyValues("quota_size_bytes", "quota_volumes", "quota_snapshots", "quota_iops", "quota_bandwidth_bytes", "quota_archived_bytes")
	o["quota_retained_bytes"] = whole(client.DefaultRetained)
	return o
}
