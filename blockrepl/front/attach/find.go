package attach

import "strings"

// DeviceOf returns the device, such as /dev/nbd0, on which a client has attached a live volume, or "".
func DeviceOf(volume, client string) string {
	want := (&attachment{Options: Options{Volume: volume, Client: client}}).backend()
	for path, backendID := range BackendIDs() {
		backendID, _, _ = strings.Cut(backendID, tenureSeparator)
		if d, _ := parseDevice(path); backendID == want && d.attached() {
			return path
		}
	}
	return ""
}

// DeviceSize returns the size of a device in bytes, or 0 if it is not attached.
func DeviceSize(device string) int64 {
	d, err := parseDevice(device)
	if err != nil {
		return 0
	}
	return d.size()
}
