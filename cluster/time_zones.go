package cluster

import (
	"fmt"
	"log/slog"
	"os"

	"github.com/holdfast-registry/holdfast/internal/core/cron"
)

// openTimeZones selects the newer of the configured time zone database and the embedded one. An
// older directory is not an error, because upgrading the binary can overtake it.
func (c *Config) openTimeZones(logger *slog.Logger) error {
	c.zones = cron.Embedded()
	if c.TZData == "" {
		return nil
	}
	zones, err := cron.ReadZones(os.DirFS(c.TZData))
	switch {
	case err != nil:
		return fmt.Errorf("cannot read time zones from %s: %w", c.TZData, err)
	case zones.Version < c.zones.Version:
		logger.Warn("ignoring time zone data that is older than the embedded data", "directory", c.TZData, "tzdata", zones.Version, "embedded", c.zones.Version)
	default:
		c.zones = zones
		logger.Info("loaded time zone data", "directory", c.TZData, "tzdata", zones.Version)
	}
	return nil
}

// TimeZones returns the database by which schedules run.
func (l nodeLog) TimeZones() *cron.Zones { return l.config.zones }
