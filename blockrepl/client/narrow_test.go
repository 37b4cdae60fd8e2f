package client_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// answersWith is a server that answers each request with the result of the function.
type answersWith func(*http.Request) any

func (f answersWith) RoundTrip(r *http.Request) (*http.Response, error) {
	rec := httptest.NewRecorder()
	err := json.NewEncoder(rec).Encode(f(r))
	return rec.Result(), err
}

func TestNarrowRequestsWorkWithAServerThatIgnoresTheirParameters(t *testing.T) {
	c := client.NewWithTransport("old", answersWith(func(r *http.Request) any {
		if r.URL.Path == "/v1/status" {
			return client.ClusterStatus{ClusterVolumes: []client.ClusterVolume{{Name: "db", UUID: "1"}, {Name: "web", UUID: "2"}}}
		}
		return client.VolumeList{Volumes: []client.VolumeLine{{Name: "db", UUID: "1"}, {Name: "web", UUID: "2"}}, Removed: []client.KeptVolume{{Name: "db~3", UUID: "3"}}}
	}))
	if s, err := c.StatusOf(t.Context(), client.StatusQuery{Volumes: []string{"2"}}); err != nil || len(s.ClusterVolumes) != 1 || s.ClusterVolumes[0].Name != "web" {
		t.Errorf("the status of uuid 2: %+v, %v", s.ClusterVolumes, err)
	}
	if list, err := c.VolumesOf(t.Context(), "db"); err != nil || len(list.Volumes) != 1 || len(list.Removed) != 0 {
		t.Errorf("the list of db: %+v, %v", list, err)
	}
	if list, err := c.VolumesMatching(t.Context(), "d*"); err != nil || len(list.Volumes) != 1 || len(list.Removed) != 1 {
		t.Errorf("the list of d*: %+v, %v", list, err)
	}
}

func TestVolumesJoinsThePagesAndSortsThemByName(t *testing.T) {
	pages := map[string]client.VolumeList{
		"":  {Volumes: []client.VolumeLine{{Name: "web"}}, Next: "1"},
		"1": {Incomplete: "b is away", Next: "2"},
		"2": {Volumes: []client.VolumeLine{{Name: "db"}}},
	}
	c := client.NewWithTransport("new", answersWith(func(r *http.Request) any { return pages[r.URL.Query().Get(client.AfterParameter)] }))
	list, err := c.Volumes(t.Context())
	if err != nil || len(list.Volumes) != 2 || list.Volumes[0].Name != "db" || list.Next != "" || list.Incomplete == "" {
		t.Errorf("got %+v, %v", list, err)
	}
	pages["1"] = pages[""]
	if _, err := c.Volumes(t.Context()); err == nil {
		t.Error("a page that names itself as the next one is accepted")
	}
}
