package soak

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
)

// These are the lowest values that --log-max-age and --when-full-after accept.
const logMaxAge, whenFullAfter = time.Minute, time.Minute

var (
	oldestFileGauge      = regexp.MustCompile(`\nholdfast_log_oldest_file_age_seconds (\S+)`)
	youngestDeletedGauge = regexp.MustCompile(`\nholdfast_retention_youngest_deleted_seconds (\S+)`)
)

// checkExpiry checks that no node keeps a file for too long, or has deleted a job too soon. The load
// must have stopped, so that ordinary compaction cannot do the work of --log-max-age.
func (s *soak) checkExpiry(ctx context.Context) error {
	return forEach(s.cluster.Nodes(), func(node *localcluster.Node) error {
		return s.insist(ctx, "remove the expired files of "+node.ID, func(ctx context.Context) error {
			metrics, err := s.getFromNode(ctx, node, "/metrics")
			if err != nil {
				return err
			}
			return s.checkAges(node.ID, metrics)
		})
	})
}

// checkAges returns no violation for an old file, because the node may have been down or stalled.
func (s *soak) checkAges(id string, metrics []byte) error {
	if youngest, ok := readAge(metrics, youngestDeletedGauge); ok {
		s.result.DeletedEarly = true
		if youngest < whenFullAfter {
			return violation("%s has deleted a job after %v, but the minimum age is %v", id, youngest, whenFullAfter)
		}
	}
	oldest, ok := readAge(metrics, oldestFileGauge)
	if !ok {
		return errors.New("the node does not report the age of its oldest file")
	}
	if oldest > logMaxAge {
		return fmt.Errorf("the oldest file is %v old, but the maximum age is %v", oldest, logMaxAge)
	}
	return nil
}

func readAge(metrics []byte, gauge *regexp.Regexp) (age time.Duration, ok bool) {
	match := gauge.FindSubmatch(metrics)
	if match == nil {
		return 0, false
	}
	seconds, err := strconv.ParseFloat(string(match[1]), 64)
	return time.Duration(seconds * float64(time.Second)), err == nil
}
