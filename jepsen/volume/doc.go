// Package volume mounts small in-memory file systems that the disk nemesis can fill. It needs root
// on Linux. [CleanUp] unmounts those that an earlier, killed harness left behind.
package volume
