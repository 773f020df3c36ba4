package runtimeoverlay

import _ "embed"

// An edit changes a file below GOROOT/src. No edit adds a line, so stack traces match the installed files.
type edit struct {
	file string
	// If function is set, new is inserted at the start of the function whose declaration begins with that
	// text. Otherwise new replaces old, which must occur once, or is the text of a new file.
	function, old, new string
}

// edits has the same groups as docs/design/runtime-overlay.md, which gives the reason for each.
var edits = []edit{
	// Scheduling.
	{file: "runtime/proc.go", function: "func runqput(", new: "if simPut(gp) { return }"},
	{file: "runtime/proc.go", function: "func globrunqput(", new: "if simPut(gp) { return }"},
	{file: "runtime/proc.go", function: "func runqempty(", new: "if sim.runnable > 0 { return false }"},
	{file: "runtime/proc.go", old: "// Poll network.\n", new: "if gp := simGet(); gp != nil { return gp, false, false }\n"},
	{file: "runtime/proc.go", function: "func retake(", new: "if sim.on { return 0 }"},
	{file: "runtime/select.go", old: "cheaprandn(", new: "simChoose("},
	{file: "runtime/time.go", old: "cheaprand()", new: "uint32(simNext(&sim.schedule))"},
	{file: "runtime/chan.go", old: "lock mutex\n}", new: "lock mutex; simNumber uintptr\n}"},
	{file: "runtime/chan.go", old: "lockInit(&c.lock", new: "c.simNumber = simChannels.Add(1); lockInit(&c.lock"},
	{file: "runtime/select.go", function: "func (c *hchan) sortkey(", new: "return c.simNumber"},

	// Clocks and garbage collection.
	{file: "runtime/sema.go", function: "func internal_sync_nanotime(", new: "if b := getg().bubble; b != nil { return b.now }"},
	{file: "runtime/time.go", function: "func time_runtimeNow(", new: "if getg().bubble == nil { return simEpoch, 0, 0 }"},
	{file: "runtime/synctest.go", old: "bubble.now = next", new: "simCollect(bubble); sim.operations = 0; bubble.now = next"},
	{file: "runtime/mcleanup.go", function: "func AddCleanup[", new: "if getg().bubble != nil { return Cleanup{} }"},

	// Randomness and the order of maps.
	{file: "runtime/rand.go", function: "func bootstrapRand(", new: "return simMix(1)"},
	{file: "runtime/rand.go", function: "func rand(", new: "return simMapRand()"},
	{file: "math/rand/rand.go", old: "runtime_rand runtime.rand", new: "runtime_rand runtime.simRand"},
	{file: "math/rand/v2/rand.go", old: "runtime_rand runtime.rand", new: "runtime_rand runtime.simRand"},
	{file: "os/tempfile.go", old: "runtime_rand runtime.rand", new: "runtime_rand runtime.simRand"},
	{file: "internal/runtime/maps/table.go", old: "maxTableCapacity = 1024", new: "maxTableCapacity = 8192"},
	{file: "internal/runtime/maps/table.go", function: "func (t *table) split(", new: `if t.localDepth > 16 { fatal("simulation: too many pointer keys in one map") }`},

	// Yields.
	{file: "runtime/chan.go", function: "func chansend(", new: "simYield()"},
	{file: "runtime/chan.go", function: "func chanrecv(", new: "simYield()"},
	{file: "runtime/select.go", function: "func selectgo(", new: "simYield()"},
	{file: "sync/mutex.go", function: "func (m *Mutex) Lock(", new: "simYield()"},
	{file: "sync/rwmutex.go", function: "func (rw *RWMutex) RLock(", new: "simYield()"},
	{file: "runtime/runtime2.go", function: "func (w waitReason) isIdleInSynctest(", new: "if sim.on && w.isMutexWait() { return true }"},

	// New files.
	{file: "runtime/simulation.go", new: addedToRuntime},
	{file: "sync/simulation.go", new: addedToSync},
	{file: "internal/runtime/maps/simulation.go", new: addedToMaps},
}

//go:embed runtime.go.txt
var addedToRuntime string

const addedToSync = `package sync

import _ "unsafe"

//go:linkname simYield runtime.simYield
func simYield()
`

const addedToMaps = `package maps

import (
	"internal/abi"
	"unsafe"
)

//go:linkname simHash runtime.simHash
func simHash(t *abi.Type, key unsafe.Pointer, seed uintptr) uintptr

func simHasher(t *abi.MapType, key unsafe.Pointer, seed uintptr) uintptr {
	if !t.Key.Pointers() || t.Key.Kind() == abi.String {
		return t.Hasher(key, seed)
	}
	return simHash(t.Key, key, seed)
}
`
