package journal

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// Path identifies a step, wait or version marker within a job: the names of its scopes and its own
// name, escaped and joined by slashes. The empty path is the handler's top level.
type Path string

const (
	// MaxPathBytes leaves room for the prefix of a replay key.
	MaxPathBytes = 960
	// reservedPrefix starts the top-level names that package work uses for its own steps.
	reservedPrefix = "work."
)

// Child returns the path of a name inside p.
func (p Path) Child(name string) Path {
	if p == "" {
		return Path(rules.EscapeName(name))
	}
	return p + "/" + Path(rules.EscapeName(name))
}

// Parent returns the path of the enclosing scope.
func (p Path) Parent() Path { return Path(rules.ParentPath(string(p))) }

// Name returns the stored form of the last name, without the scopes.
func (p Path) Name() string { return string(p[strings.LastIndexByte(string(p), '/')+1:]) }

// String returns the display form. Names may contain slashes, so it is not always unique.
func (p Path) String() string { return rules.UnescapePath(string(p)) }

// Check reports why p cannot identify an entry, or returns nil.
func (p Path) Check() error {
	text := string(p)
	switch {
	case text == "" || text[0] == '/' || text[len(text)-1] == '/' || strings.Contains(text, "//"):
		return errors.New("a step, wait or scope has an empty name")
	case len(text) > MaxPathBytes:
		return fmt.Errorf("the name %q… has %d bytes with its scopes, and the limit is %d: use a short ID or a hash",
			rules.CutText(p.String(), 80), len(text), MaxPathBytes)
	case !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl):
		return fmt.Errorf("the name %q is not UTF-8 or contains a control character", p)
	case strings.HasPrefix(text, reservedPrefix):
		return fmt.Errorf("the name %q starts with %q, which is reserved", p, reservedPrefix)
	}
	return nil
}

// awaitName, followed by a number from 2, names a wait for a child whose earlier waits were interrupted.
const awaitName = reservedPrefix + "await "

// Awaited returns the path of the child that p waits for again, or else p.
func (p Path) Awaited() Path {
	number, repeated := strings.CutPrefix(p.Name(), awaitName)
	n, err := strconv.ParseUint(number, 10, 32)
	if !repeated || p.Parent() == "" || err != nil || n < 2 {
		return p
	}
	return p.Parent()
}

// Within reports whether the display form of a path is scope or lies inside it.
func Within(path, scope string) bool {
	rest, ok := strings.CutPrefix(path, scope)
	return ok && (rest == "" || rest[0] == '/')
}

// IdempotencyKey returns the key of a step, given the job's [rules.KeyScope].
func IdempotencyKey(id string, epoch uint64, step Path) string {
	return rules.IdempotencyKey(id, epoch, string(step))
}
