package supervisor

import (
	"bytes"
	"os"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// sharedClockID keeps running during a system suspend, as the clock of a lease does.
const sharedClockID = unix.CLOCK_BOOTTIME

// executable returns a path to this binary that stays valid after its file has been replaced.
func executable() (string, error) { return "/proc/self/exe", nil }

// childAttributes places the command in a process group, and has the kernel kill it when the
// guard dies.
func childAttributes(group int) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pgid: group, Pdeathsig: syscall.SIGKILL}
}

// adoptOrphans makes this process a subreaper: it becomes the parent of orphaned descendants.
func adoptOrphans() { _ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

// children returns the PIDs of a process's children.
func children(parent int) (pids []int) {
	dir, err := os.Open("/proc")
	if err != nil {
		return nil
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(-1)
	want := []byte(strconv.Itoa(parent))
	for _, name := range names {
		pid, err := strconv.Atoi(name)
		if err != nil {
			continue
		}
		stat, _ := os.ReadFile("/proc/" + name + "/stat")
		// The command name, in parentheses, may contain any byte. The state and the parent PID
		// follow it.
		fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
		if len(fields) > 1 && bytes.Equal(fields[1], want) {
			pids = append(pids, pid)
		}
	}
	return pids
}
