package rules

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// These values of identity.definition mark a lock, and a slot of a semaphore. A lock that AcquireLock
// creates without a kind has neither, so that an application can repeat its registration.
const (
	lockDefinition = `"holdfast/lock"`
	slotDefinition = `"holdfast/slot"`
)

// slotInfix separates the name of a semaphore from the number of a slot.
const slotInfix = "/slot-"

// LockRegistration returns the registration with which AcquireLock creates a lock. kind may be empty.
// Workers ignore externally owned processes.
func LockRegistration(id, kind string) registry.ProcessRegistration {
	input := registry.ProcessInput{Kind: registry.InputExternal}
	lock := registry.ProcessRegistration{ID: id, Input: input, Identity: registry.DeriveIdentity(input), Disposition: registry.ExternallyOwned}
	if kind != "" && kind != lock.Identity.Kind {
		lock.Identity.Kind, lock.Identity.Definition = kind, registry.JSON(lockDefinition)
	}
	return lock
}

// MarkedLockRegistration is like [LockRegistration], but makes a lock without the help of AcquireLock.
func MarkedLockRegistration(id, kind string) registry.ProcessRegistration {
	lock := LockRegistration(id, kind)
	lock.Identity.Definition = registry.JSON(lockDefinition)
	return lock
}

// SlotRegistration is like [LockRegistration] for a slot of a semaphore.
func SlotRegistration(id, kind string) registry.ProcessRegistration {
	slot := LockRegistration(id, kind)
	slot.Identity.Definition = registry.JSON(slotDefinition)
	return slot
}

// MayBeLock reports whether AcquireLock would make a process a lock. One that has a parent, a budget
// or a key is tied to jobs, which must be able to cancel it or wait for it.
func MayBeLock(r *registry.ProcessRegistration) bool {
	return r.Disposition == registry.ExternallyOwned && !IsJob(r) && r.Parent == nil && r.Budget == nil && r.Serial == nil && !Merges(r)
}

// HasLockMark reports whether a registration has the definition of a lock or a slot.
func HasLockMark(r *registry.ProcessRegistration) bool {
	return IsSlot(r) || string(r.Identity.Definition) == lockDefinition
}

// plainLock is the stored registration of a lock without a mark.
var plainLock = func() *registry.ProcessRegistration {
	lock := LockRegistration("", "")
	CompleteRegistration(&lock)
	return &lock
}()

// IsPlainLock reports whether a stored registration is that of a lock without a mark.
func IsPlainLock(stored *registry.ProcessRegistration) bool {
	plain := *plainLock
	if slices.Equal(stored.LimitKeys, []string{HoldKey}) { // a restore adds it to every process
		plain.LimitKeys = stored.LimitKeys
	}
	metadata := string(stored.Input.Metadata)
	return Similar(&plain, stored) && (metadata == "" || metadata == "null")
}

// IsSlot reports whether a stored registration is that of a slot.
func IsSlot(stored *registry.ProcessRegistration) bool {
	return string(stored.Identity.Definition) == slotDefinition
}

// IsJob reports whether a process declares the journal that the jobs of every release have.
func IsJob(r *registry.ProcessRegistration) bool {
	return slices.ContainsFunc(r.EventTypes, func(t registry.ProcessEventType) bool { return t.Name == EventStep })
}

// SlotPrefix returns how the IDs of a semaphore's slots begin.
func SlotPrefix(name string) string { return name + slotInfix }

// LockIDs returns the IDs of a semaphore's slots, or only the name if slots is 0.
func LockIDs(name string, slots uint32) []string {
	if slots == 0 {
		return []string{name}
	}
	ids := make([]string, slots)
	for slot := range ids {
		ids[slot] = SlotPrefix(name) + strconv.Itoa(slot)
	}
	return ids
}

// ParseSlotID returns the semaphore and the number of an ID that has the form of a slot's.
func ParseSlotID(id string) (name string, slot int, ok bool) {
	at := strings.LastIndex(id, slotInfix)
	if at < 0 {
		return "", 0, false
	}
	slot, err := strconv.Atoi(id[at+len(slotInfix):])
	return id[:at], slot, err == nil
}

// ErrJobAsLock is the error for a lock that has the ID of a job. For a finished job, it has the code
// that a claim would get.
func ErrJobAsLock(id string, state registry.ProcessState) *registry.Error {
	code, fields := registry.CodeInvalidArgument, registry.Fields{ProcessID: id, Field: "name"}
	if state.Terminal() {
		code, fields = registry.CodeTerminal, registry.Fields{ProcessID: id, State: state.String()}
	}
	return registry.Errorf(code, fields, "`%s` is the ID of a job, so it cannot name a lock: use another name, such as `locks/%s`", id, id)
}

// FieldLock marks the errors that a process gets only because it is a lock.
const FieldLock = "lock"

// ErrLockAsJob is the error for a call about a job that names a lock.
func ErrLockAsJob(id string) *registry.Error {
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{ProcessID: id, Field: FieldLock},
		"`%s` is a lock, not a job: `holdfast lock list %[2]s` shows its holder, and `holdfast lease release --force %[2]s` frees it", id, ShellWord(id))
}

// ValidateLockRequest checks the arguments of AcquireLock.
func ValidateLockRequest(r *registry.LockRequest) error {
	err := cmp.Or(ValidateID(fieldProcessID, r.Name), ValidateOwner("owner", r.Owner), ValidateTTL(r.TTLMs), ValidateString("kind", r.Kind))
	switch {
	case err != nil:
		return err
	case r.TTLMs == 0:
		return invalid("ttl_ms", "ttl_ms must be at least 1, for example 30000")
	case r.Slots > registry.MaxLockSlots:
		return overLimit("slots", registry.MaxLockSlots, uint64(r.Slots))
	case r.Slots > 0:
		return validateName("name", r.Name, registry.MaxIDBytes-len(slotInfix+strconv.Itoa(registry.MaxLockSlots)))
	}
	return nil
}

// ValidateLockFilter checks a filter of locks.
func ValidateLockFilter(f registry.LockFilter) error {
	return cmp.Or(validateText("filter.name", f.Name, registry.MaxIDBytes), validateText("filter.prefix", f.Prefix, registry.MaxIDBytes))
}

// MatchesLock reports whether a filter selects a name.
func MatchesLock(f registry.LockFilter, name string) bool {
	return (f.Name == "" || f.Name == name) && strings.HasPrefix(name, f.Prefix)
}
