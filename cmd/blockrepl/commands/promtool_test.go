package commands

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Prometheus itself reads the alerts, and the dashboard's queries as if they were rules. Then it
// plays the scenarios of testdata/alerts.yaml.
func TestPromtoolAcceptsAlertsAndDashboard(t *testing.T) {
	promtool := os.Getenv("BLOCKREPL_PROMTOOL")
	if promtool == "" {
		t.Skip("downloads a package; `make alerts` runs it")
	}
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal([]byte(readDoc(t, "deploy/grafana/blockrepl.json")), &dashboard); err != nil {
		t.Fatal(err)
	}
	type rule struct {
		Record string `json:"record"`
		Expr   string `json:"expr"`
	}
	var rules []rule
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			rules = append(rules, rule{"panel", strings.NewReplacer("$cluster", "lab", "$volume", "vol0", "$instance", "a:10812").Replace(target.Expr)})
		}
	}
	if len(rules) < 15 {
		t.Errorf("found %d queries, want more: does the test still read them?", len(rules))
	}
	text, err := json.Marshal(map[string]any{"groups": []any{map[string]any{"name": "dashboard", "rules": rules}}}) // which is YAML, too
	if err != nil {
		t.Fatal(err)
	}
	queries := filepath.Join(t.TempDir(), "dashboard.yaml")
	if err := os.WriteFile(queries, text, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"check", "rules", "--lint=none", queries},
		{"check", "rules", "--lint=none", filepath.Join(repository, "deploy/grafana/alerts.yaml")},
		{"test", "rules", "testdata/alerts.yaml"},
	} {
		out, err := exec.CommandContext(t.Context(), promtool, args...).CombinedOutput()
		if err != nil {
			t.Errorf("%s: %v\n%s", strings.Join(args, " "), err, out)
		}
		t.Logf("%s", out)
	}
}
