package commands

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

var pageHeading = regexp.MustCompile(`<h1>.*</h1>`)

// checkPage compares the heading of the front page with the exit status of `status`. after names the last change.
func (x *examiner) checkPage(after string) {
	if len(x.Servers) == 0 {
		return
	}
	status := x.typed("status")
	page := httptest.NewRecorder()
	servertest.APIOf(x.Servers[0]).ServeHTTP(page, httptest.NewRequestWithContext(x.T.Context(), http.MethodGet, "/", nil))
	heading := pageHeading.FindString(page.Body.String())
	switch {
	case page.Code != http.StatusOK || heading == "":
		x.T.Errorf("after %s, the page has the status %d and no heading:\n%.500s", after, page.Code, page.Body)
	case strings.Contains(heading, "needs you") == (status.status != 0):
	case x.typed("status").status == status.status: // otherwise the cluster has changed between the two looks
		x.T.Errorf("after %s, the page says %s, but %v", after, heading, status)
	}
}
