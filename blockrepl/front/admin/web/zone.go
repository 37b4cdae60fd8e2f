package web

import (
	"fmt"
	"net/url"
	"time"
	_ "time/tzdata" // a server in a container may have no zone files
)

// viewersNow returns the present in the browser's time zone, which the page's script adds to each form. Without the script
// the zone is UTC, in which the page then shows its times. It is UTC after an error too.
func viewersNow(form url.Values) (time.Time, error) {
	zone, err := time.LoadLocation(form.Get("zone"))
	if err != nil {
		return time.Now().UTC(), fmt.Errorf("your browser's time zone %.80q is unknown here; choose another zone in your system's settings", form.Get("zone"))
	}
	return time.Now().In(zone), nil
}
