package web

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Bug: the page asked for the operator, but named neither the project nor the remedy.
func TestProjectOverItsQuotaHasAnEntry(t *testing.T) {
	f := withVolume(func(*client.ClusterVolume) {})
	p := client.Project{Name: "shop"}
	p.Quota.Volumes = 1
	p.Use.Volumes = 2
	f.status.Projects = []client.Project{p}
	wantPage(t, get(New(f), "/"), 200, "needs you</span></h1>", "project shop is over its quota", "blockrepl project show shop")
}
