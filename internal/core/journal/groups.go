package journal

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
)

// Group is a kind of wait for several futures. Spec 9.10.
type Group string

// The groups. Their names are stored in paths, so they never change.
const (
	GroupAll    Group = "all"
	GroupSettle Group = "settle"
	GroupSelect Group = "select"
)

// Path returns the identity of a group, which follows from its scope and its set of members.
func (g Group) Path(scope Path, members []Path) Path {
	hash := sha256.New()
	for _, member := range slices.Compact(slices.Sorted(slices.Values(members))) {
		fmt.Fprintf(hash, "%s\n", string(member))
	}
	return scope.Child(fmt.Sprintf("%s%s %x", reservedPrefix, g, hash.Sum(nil)[:16]))
}

// IsGroup reports whether the path is that of a group.
func (p Path) IsGroup() bool {
	name, _, hashed := strings.Cut(p.Name(), " ")
	kind, reserved := strings.CutPrefix(name, reservedPrefix)
	return hashed && reserved && slices.Contains([]Group{GroupAll, GroupSettle, GroupSelect}, Group(kind))
}
