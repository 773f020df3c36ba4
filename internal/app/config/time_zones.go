package config

import (
	"os"

	"github.com/holdfast-registry/holdfast/internal/core/cron"
)

// checkTZData reads the time zones, so that a problem with them is reported before the node starts.
func (s *Settings) checkTZData() error {
	if s.config.TZData == "" {
		return nil
	}
	if _, err := cron.ReadZones(os.DirFS(s.config.TZData)); err != nil {
		return Invalid("--tzdata", "cannot use --tzdata %s: %v; name a zoneinfo directory such as /usr/share/zoneinfo, or remove the setting", s.config.TZData, err)
	}
	return nil
}
