package cli

import "github.com/holdfast-registry/holdfast/registry"

// The tests read JSON output as a script would: with declarations of their own.
type (
	backupReport struct {
		File         string `json:"file"`
		Bytes        int64  `json:"bytes"`
		ClusterID    string `json:"cluster_id"`
		Revision     uint64 `json:"revision"`
		FencingToken uint64 `json:"fencing_token"`
		ClockMs      uint64 `json:"clock_ms"`
		Processes    uint64 `json:"processes"`
		Events       uint64 `json:"events"`
		Grants       uint64 `json:"grants"`
	}
	certFile struct {
		File string `json:"file"`
		Made bool   `json:"made"`
	}
	changeLine struct {
		registry.ProcessChange
		Cursor string `json:"cursor"`
	}
	checkReport struct {
		Code     int                `json:"code"`
		Findings []registry.Finding `json:"findings"`
	}
	clusterReport struct {
		registry.ClusterStatus
		State *registry.StateReport `json:"state"`
	}
	copyReport struct {
		Copied    int      `json:"copied"`
		Bytes     int64    `json:"bytes"`
		Present   int      `json:"present"`
		Different []string `json:"different"`
	}
	debugReport struct {
		File  string `json:"file"`
		Files []struct {
			Name  string `json:"name"`
			Bytes int    `json:"bytes"`
			Holds string `json:"holds"`
		} `json:"files"`
	}
	recovered struct {
		ClusterID  string           `json:"cluster_id"`
		OldFiles   string           `json:"old_files"`
		VoidTokens []registry.Token `json:"void_tokens"`
		Values     *valueCheck      `json:"values"`
	}
	shownCert struct {
		File        string   `json:"file"`
		Name        string   `json:"name"`
		Role        string   `json:"role"`
		Hosts       []string `json:"hosts"`
		ExpiresAtMs uint64   `json:"expires_at_ms"`
	}
	submitted struct {
		ID        string        `json:"id"`
		State     string        `json:"state"`
		Duplicate bool          `json:"duplicate"`
		Result    registry.JSON `json:"result"`
		Error     *struct {
			Code    string `json:"code"`
			Message string `json:"message"`
		} `json:"error"`
	}
	treeView struct {
		Processes []struct {
			ParentID string `json:"parent_id"`
			Link     string `json:"link"`
		} `json:"processes"`
		Complete bool `json:"complete"`
	}
	valueCheck struct {
		Total   int `json:"total"`
		Missing []struct {
			ProcessID string `json:"process_id"`
			Key       string `json:"key"`
		} `json:"missing"`
		Error string `json:"error"`
	}
)

const (
	// httpPortOffset is the distance from a port of dev to its HTTP port.
	httpPortOffset = 1000
	// submitChunk is how many jobs of a file are submitted together.
	submitChunk = 1000
)
