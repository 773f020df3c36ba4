package cluster

import (
	"os"
	"path/filepath"
	"testing"
)

func TestAvailableMemory_MachineAndCgroups(t *testing.T) {
	const machine = "MemTotal:       8388608 kB\nMemFree:        1 kB\n" // 8 GiB
	for name, c := range map[string]struct {
		files map[string]string
		want  uint64
	}{
		"a machine":   {map[string]string{"proc/meminfo": machine}, 8 << 30},
		"no /proc":    {nil, 0},
		"a container": {map[string]string{"proc/meminfo": machine, "proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "2147483648\n"}, 2 << 30},
		"a service in a slice with a limit": {map[string]string{"proc/meminfo": machine, "proc/self/cgroup": "0::/a.slice/b.service\n",
			"sys/fs/cgroup/a.slice/memory.max": "1073741824\n", "sys/fs/cgroup/a.slice/b.service/memory.max": "max\n"}, 1 << 30},
		"an old container": {map[string]string{"proc/meminfo": machine, "proc/self/cgroup": "5:cpu:/docker/x\n4:memory:/docker/x\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "536870912\n"}, 512 << 20},
		"an old group without a limit": {map[string]string{"proc/meminfo": machine, "proc/self/cgroup": "4:memory:/\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "9223372036854771712\n"}, 8 << 30},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			for path, text := range c.files {
				path = filepath.Join(root, path)
				if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if got := availableMemory(root); got != c.want {
				t.Errorf("%d MiB, want %d MiB", got>>20, c.want>>20)
			}
		})
	}
}
