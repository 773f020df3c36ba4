package cluster

import (
	"fmt"
	"os"

	"github.com/holdfast-registry/holdfast/internal/core/cron"
)

// openTimeZones selects the newer of the configured time zone database and the embedded one. An
// older directory is not an error, because upgrading the binary can overtake it.
func (n *Node) openTimeZones() error {
	n.config.zones = cron.Embedded()
	if n.config.TZData == "" {
		return nil
	}
	zones, err := cron.ReadZones(os.DirFS(n.config.TZData))
	switch {
	case err != nil:
		return fmt.Errorf("cannot read time zones from %s: %w", n.config.TZData, err)
	case zones.Version < n.config.zones.Version:
		n.logger.Warn("ignoring time zone data that is older than the embedded data", "directory", n.config.TZData, "tzdata", zones.Version, "embedded", n.config.zones.Version)
	default:
		n.config.zones = zones
		n.logger.Info("loaded time zone data", "directory", n.config.TZData, "tzdata", zones.Version)
	}
	return nil
}

// TimeZones returns the database by which schedules run.
func (l nodeLog) TimeZones() *cron.Zones { return l.config.zones }
