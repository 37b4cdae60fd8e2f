package client

import (
	"context"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// This file has the requests whose cost does not grow with the cluster: those about named volumes, and those for one
// page of the volume list.

// The parameters of GET /v1/status?cluster and GET /v1/volumes that narrow the answer.
const (
	OnlyParameter       = "only"        // names and UUIDs, separated by commas
	GroupParameter      = "group"       // selects the listed volumes by their group
	AllServersParameter = "all_servers" // asks for every server, not only the volumes' members
	NameParameter       = "name"        // selects the listed volumes by name or label
	AfterParameter      = "after"       // where the page begins: VolumeList.Next of the previous page
	LimitParameter      = "limit"       // the most volumes on one page
)

// PageMax bounds ListQuery.Limit, and the number of volumes that one request may name. The names must also fit into 60
// KiB.
const PageMax = 1000

// StatusQuery narrows the status of the cluster.
type StatusQuery struct {
	// Volumes has the names or UUIDs of the volumes to report. It may be empty.
	Volumes []string
	// Detail names one of Volumes, whose entry then includes ClusterVolume.Detail.
	Detail string
	// AllServers asks for every server, with the figures of its disks, and for Capacity without its Loss. Otherwise
	// Servers may list only the queried server and the members of the volumes, and may lack their Disks and Leads.
	AllServers bool
}

// StatusOf is ClusterStatus for some volumes. Only their members are asked, unless q.AllServers is set or a volume is
// in trouble. A volume that does not exist is left out.
func (c *Client) StatusOf(ctx context.Context, q StatusQuery) (ClusterStatus, error) {
	query := url.Values{"cluster": {"1"}, OnlyParameter: {strings.Join(q.Volumes, ",")}}
	if q.Detail != "" {
		query.Set("detail", q.Detail)
	}
	if q.AllServers {
		query.Set(AllServersParameter, "1")
	}
	s, err := get[ClusterStatus](ctx, c, "/v1/status?"+query.Encode())
	s.Volumes = slices.DeleteFunc(s.Volumes, func(v VolumeStatus) bool { return !isNamed(q.Volumes, v.Name, v.UUID) })
	s.ClusterVolumes = slices.DeleteFunc(s.ClusterVolumes, func(v ClusterVolume) bool { return !isNamed(q.Volumes, v.Name, v.UUID) })
	return s, err
}

// LocalStatusOf is Status for one volume. The answer has no volume if the server does not run one of that name.
func (c *Client) LocalStatusOf(ctx context.Context, volume string) (Status, error) {
	return get[Status](ctx, c, "/v1/status?volume="+url.QueryEscape(volume))
}

func isNamed(keys []string, name, uuid string) bool {
	return slices.Contains(keys, name) || uuid != "" && slices.Contains(keys, uuid)
}

// ListQuery selects a page of the list of volumes.
type ListQuery struct {
	// Name selects volumes by name or label, as Filter.Name does; "" selects all.
	Name string
	// After is VolumeList.Next of the previous page, or "" for the first page. A UUID is valid too.
	After string
	// Limit is the size of the page, removed volumes included; 0 means PageMax. Volumes that are being created may be
	// listed in addition.
	Limit int
}

// VolumePage returns one page of the list. The pages follow each other in the order of the UUIDs, so a volume that
// exists throughout is on exactly one page, even if it is renamed meanwhile. A page may be empty and not be the last.
func (c *Client) VolumePage(ctx context.Context, q ListQuery) (VolumeList, error) {
	if q.Limit == 0 {
		q.Limit = PageMax
	}
	query := url.Values{LimitParameter: {strconv.Itoa(q.Limit)}}
	if q.After != "" {
		query.Set(AfterParameter, q.After)
	}
	if q.Name != "" {
		query.Set(NameParameter, q.Name)
	}
	page, err := get[VolumeList](ctx, c, "/v1/volumes?"+query.Encode())
	return page.Select(Filter{Name: q.Name}), err
}

// Volumes lists the volumes.
func (c *Client) Volumes(ctx context.Context) (VolumeList, error) { return c.VolumesMatching(ctx, "") }

// VolumesMatching lists the volumes that name selects, as Filter.Name does. It reads all pages.
func (c *Client) VolumesMatching(ctx context.Context, name string) (VolumeList, error) {
	list, err := c.VolumePage(ctx, ListQuery{Name: name})
	if err != nil || list.Next == "" {
		return list, err
	}
	for list.Next != "" {
		page, err := c.VolumePage(ctx, ListQuery{Name: name, After: list.Next})
		if err != nil {
			return VolumeList{}, err
		}
		if page.Next == list.Next {
			return VolumeList{}, &CommandError{Text: "the server sends the same page of its list again, so the list of volumes cannot be read to its end", Next: "see whether a proxy drops the parameters of requests"}
		}
		list.Volumes = append(list.Volumes, page.Volumes...)
		list.Removed = append(list.Removed, page.Removed...)
		list.Next = page.Next
		if page.Incomplete != "" {
			list.Incomplete = page.Incomplete
		}
	}
	slices.SortStableFunc(list.Volumes, func(a, b VolumeLine) int { return strings.Compare(a.Name, b.Name) })
	slices.SortStableFunc(list.Removed, func(a, b KeptVolume) int { return strings.Compare(a.Name, b.Name) })
	return list, nil
}

// VolumesOf lists the volumes with these names or UUIDs, as their members see them. Only a UUID selects a removed volume.
func (c *Client) VolumesOf(ctx context.Context, volumes ...string) (VolumeList, error) {
	query := url.Values{OnlyParameter: {strings.Join(volumes, ",")}}
	list, err := get[VolumeList](ctx, c, "/v1/volumes?"+query.Encode())
	list.Volumes = slices.DeleteFunc(list.Volumes, func(v VolumeLine) bool { return !isNamed(volumes, v.Name, v.UUID) })
	list.Removed = slices.DeleteFunc(list.Removed, func(v KeptVolume) bool { return !slices.Contains(volumes, v.UUID) })
	return list, err
}
