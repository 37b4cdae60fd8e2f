package web

import (
	"net/http"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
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

// Bug: the page searched the advice for commands, and so offered to copy one that the advice warns against.
func TestOnlyTheStepsOfAdviceAreOffered(t *testing.T) {
	next := finding.Advise("type %v or %v; never blockrepl volume remove db", finding.Run("disk list"), finding.Run("volume clone", "db@NAME"))
	for _, c := range []struct {
		name, path string
		volume     func(*client.ClusterVolume)
	}{
		{"list", "/", func(v *client.ClusterVolume) { finding.SetVolume(v, finding.List{{Text: "it is slow", Next: next}}) }},
		{"volume", "/?volume=db", func(v *client.ClusterVolume) { finding.SetVolume(v, finding.List{{Text: "it is slow", Next: next}}) }},
		{"move", "/?volume=db", func(v *client.ClusterVolume) { v.Move = &client.CopyMove{Volume: "db", Next: next.Text, Advice: next} }},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := withVolume(c.volume)
			f.api = func(*http.Request) any { return struct{}{} }
			wantPage(t, get(New(f), c.path), 200, "type <code>blockrepl disk list</code><button", "db@NAME</code>; never blockrepl volume remove db<")
		})
	}
}
