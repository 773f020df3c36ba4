package fsm

import (
	"cmp"
	"errors"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// firstTemplateFormat is the first format that has [similarRegistration].
const firstTemplateFormat = 4

// similarRegistration is the short encoding of a [RegisterProcess] in a list. Its template is the nearest
// one before it that is encoded in full. It is expanded before it is applied, so no rule knows of templates.
type similarRegistration struct {
	Own  rules.Variation `codec:"1"`
	Hash [32]byte        `codec:"2"`
}

var errNoTemplate = errors.New("it has no template that fits")

// resembles reports whether a command can be encoded with a template. Both may be nil.
func (c *RegisterProcess) resembles(template *RegisterProcess) bool {
	return c != nil && template != nil && c.IfDeadlock == nil && rules.Similar(&template.Registration, &c.Registration)
}

func (c *RegisterProcess) shortened() similarRegistration {
	return similarRegistration{Own: rules.VariationOf(&c.Registration), Hash: c.Hash}
}

// fits reports whether r can be expanded with a template, which may be nil.
func (r *similarRegistration) fits(template *RegisterProcess) bool {
	return template != nil && r.Own.Fits(&template.Registration)
}

// expand is the inverse of shortened.
func (r *similarRegistration) expand(template *RegisterProcess) *RegisterProcess {
	c := &RegisterProcess{Registration: template.Registration, Hash: r.Hash}
	r.Own.Apply(&c.Registration)
	return c
}

// withTemplates returns a copy of a delivery in which similar submits are shortened.
func (c *DeliverOutbox) withTemplates() *DeliverOutbox {
	short := *c
	short.Rows = slices.Clone(c.Rows)
	var template *RegisterProcess
	for i := range short.Rows {
		row := &short.Rows[i]
		if row.Submit.resembles(template) {
			row.Submit, row.Similar = nil, new(row.Submit.shortened())
		}
		template = cmp.Or(row.Submit, template)
	}
	return &short
}
