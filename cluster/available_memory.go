package cluster

import (
	"cmp"
	"math"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/simhook"
)

// unknownMemory is assumed when the amount of memory cannot be determined.
const unknownMemory = 4 << 30

// AvailableMemory returns the number of bytes of memory available to this process: the machine's
// total, or the cgroup limit if that is lower.
func AvailableMemory() uint64 { return cmp.Or(availableMemory(simhook.Root), unknownMemory) }

// availableMemory returns 0 if the files below root do not tell.
func availableMemory(root string) uint64 {
	least := uint64(math.MaxUint64)
	// A limit is in bytes, or "max".
	limit := func(name string) {
		text, _ := os.ReadFile(filepath.Join(root, name))
		if bytes, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64); err == nil && bytes > 0 {
			least = min(least, bytes)
		}
	}
	groups, _ := os.ReadFile(filepath.Join(root, "proc/self/cgroup"))
	for line := range strings.Lines(string(groups)) {
		// The format is hierarchy:controllers:path, with no controllers in cgroup v2.
		parts := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(parts) < 3 {
			continue
		}
		folder, file := "sys/fs/cgroup", "memory.max"
		if parts[1] == "memory" {
			folder, file = "sys/fs/cgroup/memory", "memory.limit_in_bytes"
		} else if parts[1] != "" {
			continue
		}
		// The limits of all ancestor groups apply too. In a container the path may not exist, and
		// the group is mounted at the root.
		for group := parts[2]; ; group = path.Dir(group) {
			limit(filepath.Join(folder, group, file))
			if group == "/" || group == "." {
				break
			}
		}
	}
	info, _ := os.ReadFile(filepath.Join(root, "proc/meminfo"))
	for line := range strings.Lines(string(info)) {
		if fields := strings.Fields(line); len(fields) == 3 && fields[0] == "MemTotal:" {
			if kilobytes, err := strconv.ParseUint(fields[1], 10, 64); err == nil {
				least = min(least, kilobytes<<10)
			}
		}
	}
	if least == math.MaxUint64 {
		return 0
	}
	return least
}
