package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// pagedServer answers for volumes with these uuids, which ascend. It counts those whose status it sends.
func pagedServer(uuids []string, sent *atomic.Int64) *httptest.Server {
	return httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		limit, _ := strconv.Atoi(q.Get(client.LimitParameter))
		var list client.VolumeList
		var state client.ClusterStatus
		for _, uuid := range uuids {
			if strings.Contains(q.Get(client.OnlyParameter), uuid) {
				state.ClusterVolumes = append(state.ClusterVolumes, client.ClusterVolume{UUID: uuid})
			}
			if uuid > q.Get(client.AfterParameter) && len(list.Volumes) < limit {
				list.Volumes = append(list.Volumes, client.VolumeLine{UUID: uuid})
			}
		}
		if r.URL.Path == "/v1/status" {
			sent.Add(int64(len(state.ClusterVolumes)))
			json.NewEncoder(w).Encode(state)
			return
		}
		if len(list.Volumes) == limit {
			list.Next = list.Volumes[limit-1].UUID
		}
		json.NewEncoder(w).Encode(list)
	}))
}

func TestListReadsOnlyTheVolumesOfItsPage(t *testing.T) {
	var uuids, want []string
	for i := range 700 {
		uuid := fmt.Sprintf("%08x-0000-4000-8000-000000000000", i+1)
		uuids = append(uuids, uuid)
		want = append(want, uuid+"@a", uuid+"@b")
	}
	twoEach := func(s *clusterState) (ids []string, _ error) {
		for _, v := range s.ClusterVolumes {
			ids = append(ids, v.UUID+"@a", v.UUID+"@b")
		}
		return ids, nil
	}
	for _, limit := range []int32{0, 151} { // an odd limit ends a page between the entries of one volume
		var sent atomic.Int64
		server := pagedServer(uuids, &sent)
		defer server.Close()
		c := cluster{client.New(client.Addr(server.Listener.Addr().String()))}
		defer c.admin.Close()
		var got []string
		for token := ""; len(got) <= len(want); {
			sent.Store(0)
			ids, next, err := listPage(t.Context(), c, twoEach, func(id string) string { return id }, token, limit)
			if err != nil || limit == 151 && sent.Load() > 153 {
				t.Fatalf("limit %d: a page reads %d volumes: %v", limit, sent.Load(), err)
			}
			got = append(got, ids...)
			if token = next; token == "" {
				break
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("limit %d: the pages have %d entries, want %d in order", limit, len(got), len(want))
		}
	}
}
