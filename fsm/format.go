package fsm

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/registry"
)

// A format is a number. It says which commands, fields and words may stand in the log, and
// which rules apply follows. The present one is in the state. Only the command RaiseFormat
// raises it, which the leader proposes once every member reads the next format: so nobody
// writes an entry that an older member cannot read. A changed rule is written as
//
//	if s.Format >= 2 { the new rule } else { the old rule }
//
// so that an entry does the same whichever program applies it, and whenever.
const (
	firstFormat uint32 = 1
	// NewestFormat is the newest format that this program reads.
	NewestFormat uint32 = 3
)

// laterWords has the words of package registry that format 1 lacks, with the first format
// that has them. Fields have their formats in their tags, and kinds in the table kinds.
var laterWords = map[registry.Word]uint32{}

// FormatError is returned for a snapshot or an entry that a later version has written.
type FormatError struct {
	Format uint32
	// Version is the version of the program that raised the format.
	Version string
}

func (e *FormatError) Error() string {
	return fmt.Sprintf("it has format %d, and this program reads up to %d: run version %s or a later one", e.Format, NewestFormat, e.Version)
}

// RaiseFormat lets everybody write a newer format from now on.
type RaiseFormat struct {
	Format uint32 `codec:"1,omitempty"`
	// Version is the version of the program that proposes the format: no older program is
	// known to read it.
	Version string `codec:"2,omitempty"`
}

func (*RaiseFormat) Kind() Kind { return KindRaiseFormat }

func (c *RaiseFormat) check() error {
	if c.Format > NewestFormat {
		return &FormatError{c.Format, c.Version}
	}
	return nil
}

func (c *RaiseFormat) apply(s *state, _ Command) Result {
	if c.Format > s.Format {
		s.Format, s.FormatVersion = c.Format, c.Version
		if len(s.takeovers) == 0 {
			s.remember(0)
		}
	}
	return Result{}
}

// need is the first format that can hold a command, 0 for format 1. what names the part of
// the command that needs it.
type need struct {
	format uint32
	what   string
}

// Encode returns the bytes of a command for the log. One that needs a newer
// format than the state has is refused as Unsupported.
func (m *Machine) Encode(c Command) ([]byte, error) {
	data, needed, err := appendCommand(make([]byte, 0, 256), c) // most commands are shorter
	if err != nil {
		return nil, registry.Errorf(registry.CodeInternal, registry.Fields{}, "encode the command: %v", err)
	}
	var format uint32
	m.Read(func(v View) { format = v.state.Format })
	if needed.format > format {
		return nil, registry.Errorf(registry.CodeUnsupported, registry.Fields{Field: needed.what},
			"%s needs format %d, and this cluster still has format %d: it is raised once every member reads it, see `cluster status`", needed.what, needed.format, format)
	}
	return data, nil
}
