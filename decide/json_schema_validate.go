package decide

import (
	"encoding/json"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// validation checks one payload against a compiled JSON Schema. The library compiles schemas, but
// its own validator has no time or memory limit, continues after the first error, and cannot be
// canceled. This one charges each step to a budget before taking it.
type validation struct {
	work *rules.Work
	// path leads to the value being checked.
	path []token
	// open is the stack of schemas being evaluated. Those from base on apply to the current value.
	open []*jsonschema.Schema
	base int
	// fault is the first violation found.
	fault *fault
}

// token is a path element: an object field, or, if name is empty, array element index-1.
type token struct {
	name  string
	index int
}

type fault struct {
	path []token
	kind jsonschema.ErrorKind
}

func (f *fault) Error() string {
	where := "payload"
	for _, p := range f.path {
		if p.index > 0 {
			where += fmt.Sprintf(".%d", p.index-1)
		} else {
			where += "." + p.name
		}
	}
	return rules.CutText(where+": "+f.kind.LocalizedString(printer), maxDetailBytes)
}

// checkValue returns a fault if the value is invalid, and another error if validation could not be
// completed.
func checkValue(schema *jsonschema.Schema, value any, work *rules.Work) error {
	c := validation{work: work}
	fits := c.fits(schema, value, nil)
	if err := work.Err(); err != nil || fits {
		return err
	}
	return c.fault
}

// spend charges steps to the budget. Once it returns false, validation must stop and its result is
// meaningless.
func (c *validation) spend(steps int) bool { return c.work.Spend(steps) }

func (c *validation) fail(reason jsonschema.ErrorKind) bool {
	if c.spend(30+len(c.path)) && c.fault == nil {
		c.fault = &fault{slices.Clone(c.path), reason}
	}
	return false
}

// seen holds the fields or elements that a schema has evaluated. It is nil unless
// unevaluatedProperties or unevaluatedItems needs it.
type seen map[token]struct{}

func (c *validation) evaluated(s seen, at token) {
	if s != nil && c.spend(60) {
		s[at] = struct{}{}
	}
}

// fits reports whether a value is valid against a schema.
func (c *validation) fits(s *jsonschema.Schema, value any, evaluated seen) bool {
	// Depth costs extra, because the cycle search below takes longer and the stack grows.
	if !c.spend(2 + len(c.open)/8) {
		return false
	}
	if s.Bool != nil {
		return *s.Bool || c.fail(&kind.FalseSchema{})
	}
	if slices.Contains(c.open[c.base:], s) {
		return c.fail(&kind.RefCycle{URL: s.Location})
	}
	if evaluated == nil && (s.UnevaluatedProperties != nil || s.UnevaluatedItems != nil) {
		evaluated = make(seen)
	}
	before := c.fault
	c.open = append(c.open, s)
	fits := c.fitsItself(s, value) && c.fitsInside(s, value, evaluated) && c.fitsOthers(s, value, evaluated) && c.fitsTheRest(s, value, evaluated)
	c.open = c.open[:len(c.open)-1]
	if fits {
		c.fault = before // any fault came from an unused alternative
	}
	return fits
}

// inner checks a field or element of the current value.
func (c *validation) inner(at token, s *jsonschema.Schema, value any) bool {
	base := c.base
	c.path, c.base = append(c.path, at), len(c.open)
	fits := c.fits(s, value, nil)
	c.path, c.base = c.path[:len(c.path)-1], base
	return fits
}

// same checks the current value against another schema. The fields and elements that it evaluates
// count as evaluated only if the value is valid.
func (c *validation) same(s *jsonschema.Schema, value any, evaluated seen) bool {
	if evaluated == nil {
		return c.fits(s, value, nil)
	}
	more := make(seen)
	if !c.fits(s, value, more) || c.work.Err() != nil {
		return false
	}
	for at := range more {
		c.evaluated(evaluated, at)
	}
	return true
}

// holds is like same, for a condition: a mismatch is not a fault.
func (c *validation) holds(s *jsonschema.Schema, value any, evaluated seen) bool {
	before := c.fault
	holds := c.same(s, value, evaluated)
	c.fault = before
	return holds
}

// fitsItself checks the keywords type, const and enum.
func (c *validation) fitsItself(s *jsonschema.Schema, value any) bool {
	if s.Types != nil {
		if got := typeOf(value); got&*s.Types == 0 {
			return c.fail(&kind.Type{Got: got.ToStrings()[0], Want: s.Types.ToStrings()})
		}
	}
	if s.Const == nil && s.Enum == nil {
		return true
	}
	key, ok := c.key(nil, value)
	if !ok {
		return false
	}
	allowed := s.Extensions[0].(*allowedValues)
	if s.Const != nil && string(key) != allowed.constant {
		return c.fail(&kind.Const{Got: value, Want: *s.Const})
	}
	if s.Enum != nil {
		if _, ok := allowed.enum[string(key)]; !ok {
			return c.fail(&kind.Enum{Got: value, Want: s.Enum.Values})
		}
	}
	return true
}

// fitsInside checks the type-specific keywords, and the value's fields or elements.
func (c *validation) fitsInside(s *jsonschema.Schema, value any, evaluated seen) bool {
	switch value := value.(type) {
	case map[string]any:
		return c.fitsObject(s, value) && c.fitsMembers(s, value, evaluated)
	case []any:
		return c.fitsList(s, value) && c.fitsElements(s, value, evaluated)
	case string:
		return c.fitsString(s, value)
	case json.Number:
		return c.fitsNumber(s, value)
	}
	return true
}

func (c *validation) fitsObject(s *jsonschema.Schema, object map[string]any) bool {
	if s.MinProperties != nil && len(object) < *s.MinProperties {
		return c.fail(&kind.MinProperties{Got: len(object), Want: *s.MinProperties})
	}
	if s.MaxProperties != nil && len(object) > *s.MaxProperties {
		return c.fail(&kind.MaxProperties{Got: len(object), Want: *s.MaxProperties})
	}
	if missing, ok := c.missing(object, s.Required); !ok {
		return c.fail(&kind.Required{Missing: missing})
	}
	if !c.spend(2 * len(s.DependentRequired)) {
		return false
	}
	for name, required := range s.DependentRequired {
		if _, ok := object[name]; !ok {
			continue
		}
		if missing, ok := c.missing(object, required); !ok {
			return c.fail(&kind.DependentRequired{Prop: name, Missing: missing})
		}
	}
	return true
}

// missing returns the first of names that the object lacks.
func (c *validation) missing(object map[string]any, names []string) ([]string, bool) {
	if !c.spend(2 * len(names)) {
		return nil, false
	}
	for _, name := range names {
		if _, ok := object[name]; !ok {
			return []string{name}, false
		}
	}
	return nil, true
}

func (c *validation) fitsMembers(s *jsonschema.Schema, object map[string]any, evaluated seen) bool {
	if s.Properties == nil && s.PatternProperties == nil && s.AdditionalProperties == nil && s.PropertyNames == nil {
		return true
	}
	for name, value := range object {
		if !c.spend(3) {
			return false
		}
		at, matched := token{name: name}, false
		if s.PropertyNames != nil && !c.inner(at, s.PropertyNames, name) {
			return false
		}
		if property := s.Properties[name]; property != nil {
			matched = true
			if !c.inner(at, property, value) {
				return false
			}
		}
		for pattern, property := range s.PatternProperties {
			if !c.matches(pattern, name) {
				continue
			}
			matched = true
			if !c.inner(at, property, value) {
				return false
			}
		}
		switch additional := s.AdditionalProperties.(type) {
		case bool:
			if !matched && !additional {
				return c.fail(&kind.AdditionalProperties{Properties: []string{name}})
			}
			matched = true
		case *jsonschema.Schema:
			if !matched && !c.inner(at, additional, value) {
				return false
			}
			matched = true
		}
		if matched {
			c.evaluated(evaluated, at)
		}
	}
	return true
}

func (c *validation) fitsList(s *jsonschema.Schema, list []any) bool {
	if s.MinItems != nil && len(list) < *s.MinItems {
		return c.fail(&kind.MinItems{Got: len(list), Want: *s.MinItems})
	}
	if s.MaxItems != nil && len(list) > *s.MaxItems {
		return c.fail(&kind.MaxItems{Got: len(list), Want: *s.MaxItems})
	}
	if !s.UniqueItems {
		return true
	}
	places := make(map[string]int, min(len(list), 1000))
	for i, value := range list {
		key, ok := c.key(nil, value)
		if !ok || !c.spend(40) {
			return false
		}
		if first, ok := places[string(key)]; ok {
			return c.fail(&kind.UniqueItems{Duplicates: [2]int{first, i}})
		}
		places[string(key)] = i
	}
	return true
}

func (c *validation) fitsElements(s *jsonschema.Schema, list []any, evaluated seen) bool {
	for i, value := range list {
		element := s.Items2020
		if i < len(s.PrefixItems) {
			element = s.PrefixItems[i]
		} else if element == nil {
			break
		}
		at := token{index: i + 1}
		if !c.inner(at, element, value) {
			return false
		}
		c.evaluated(evaluated, at)
	}
	return s.Contains == nil || c.fitsContains(s, list, evaluated)
}

func (c *validation) fitsContains(s *jsonschema.Schema, list []any, evaluated seen) bool {
	before := c.fault
	var found []int
	for i, value := range list {
		if at := (token{index: i + 1}); c.inner(at, s.Contains, value) {
			found = append(found, i)
			c.evaluated(evaluated, at)
		} else if c.work.Err() != nil {
			return false
		}
	}
	c.fault = before
	first := found[:min(len(found), 10)]
	switch {
	case s.MinContains == nil && len(found) == 0:
		return c.fail(&kind.Contains{})
	case s.MinContains != nil && len(found) < *s.MinContains:
		return c.fail(&kind.MinContains{Got: first, Want: *s.MinContains})
	case s.MaxContains != nil && len(found) > *s.MaxContains:
		return c.fail(&kind.MaxContains{Got: first, Want: *s.MaxContains})
	}
	return true
}

func (c *validation) fitsString(s *jsonschema.Schema, text string) bool {
	if s.MinLength != nil || s.MaxLength != nil {
		if !c.spend(len(text) / 8) {
			return false
		}
		length := utf8.RuneCountInString(text)
		if s.MinLength != nil && length < *s.MinLength {
			return c.fail(&kind.MinLength{Got: length, Want: *s.MinLength})
		}
		if s.MaxLength != nil && length > *s.MaxLength {
			return c.fail(&kind.MaxLength{Got: length, Want: *s.MaxLength})
		}
	}
	if s.Pattern != nil && !c.matches(s.Pattern, text) {
		return c.fail(&kind.Pattern{Got: rules.CutText(text, maxDetailBytes), Want: s.Pattern.String()})
	}
	return true
}

// matches charges the product of the pattern size and the text length.
func (c *validation) matches(expression jsonschema.Regexp, text string) bool {
	p := expression.(*pattern)
	return c.spend(10+p.size*len(text)/2) && p.MatchString(text)
}

func (c *validation) fitsNumber(s *jsonschema.Schema, number json.Number) bool {
	if s.Minimum == nil && s.Maximum == nil && s.ExclusiveMinimum == nil && s.ExclusiveMaximum == nil && s.MultipleOf == nil {
		return true
	}
	// With an exponent, the exact fraction can have a thousand bits.
	if steps := 70; !c.spend(steps) || strings.Contains(string(number), "e") && !c.spend(10*steps) {
		return false
	}
	got, _ := new(big.Rat).SetString(string(number))
	switch {
	case s.Minimum != nil && got.Cmp(s.Minimum) < 0:
		return c.fail(&kind.Minimum{Got: got, Want: s.Minimum})
	case s.Maximum != nil && got.Cmp(s.Maximum) > 0:
		return c.fail(&kind.Maximum{Got: got, Want: s.Maximum})
	case s.ExclusiveMinimum != nil && got.Cmp(s.ExclusiveMinimum) <= 0:
		return c.fail(&kind.ExclusiveMinimum{Got: got, Want: s.ExclusiveMinimum})
	case s.ExclusiveMaximum != nil && got.Cmp(s.ExclusiveMaximum) >= 0:
		return c.fail(&kind.ExclusiveMaximum{Got: got, Want: s.ExclusiveMaximum})
	case s.MultipleOf != nil && !new(big.Rat).Quo(got, s.MultipleOf).IsInt():
		return c.fail(&kind.MultipleOf{Got: got, Want: s.MultipleOf})
	}
	return true
}

// fitsOthers checks the value against the subschemas of $ref, allOf and the other combinators.
func (c *validation) fitsOthers(s *jsonschema.Schema, value any, evaluated seen) bool {
	if s.Ref != nil && !c.same(s.Ref, value, evaluated) {
		return false
	}
	for _, each := range s.AllOf {
		if !c.same(each, value, evaluated) {
			return false
		}
	}
	if s.AnyOf != nil && !c.fitsAny(s, value, evaluated) || s.OneOf != nil && !c.fitsOne(s, value, evaluated) {
		return false
	}
	if s.Not != nil && c.holds(s.Not, value, nil) {
		return c.fail(&kind.Not{})
	}
	if s.If != nil {
		next := s.Else
		if c.holds(s.If, value, evaluated) {
			next = s.Then
		}
		if next != nil && !c.same(next, value, evaluated) {
			return false
		}
	}
	if object, ok := value.(map[string]any); ok && c.spend(2*len(s.DependentSchemas)) {
		for name, dependent := range s.DependentSchemas {
			if _, ok := object[name]; ok && !c.same(dependent, value, evaluated) {
				return false
			}
		}
	}
	return c.work.Err() == nil
}

// fitsAny keeps the fault of the first alternative if none matches.
func (c *validation) fitsAny(s *jsonschema.Schema, value any, evaluated seen) bool {
	before, found := c.fault, false
	for _, each := range s.AnyOf {
		if c.same(each, value, evaluated) {
			found = true
			if evaluated == nil {
				break
			}
		}
	}
	if found {
		c.fault = before
	}
	return found
}

func (c *validation) fitsOne(s *jsonschema.Schema, value any, evaluated seen) bool {
	before, found := c.fault, -1
	for i, each := range s.OneOf {
		if !c.same(each, value, evaluated) {
			continue
		}
		c.fault = before
		if found >= 0 {
			return c.fail(&kind.OneOf{Subschemas: []int{found, i}})
		}
		found = i
	}
	if found >= 0 {
		c.fault = before
	}
	return found >= 0
}

// fitsTheRest checks the fields and elements that no other keyword evaluated.
func (c *validation) fitsTheRest(s *jsonschema.Schema, value any, evaluated seen) bool {
	rest := func(at token, schema *jsonschema.Schema, value any) bool {
		if _, ok := evaluated[at]; ok {
			return c.spend(1)
		}
		c.evaluated(evaluated, at)
		return c.inner(at, schema, value)
	}
	switch value := value.(type) {
	case map[string]any:
		if s.UnevaluatedProperties == nil {
			return true
		}
		for name, member := range value {
			if !rest(token{name: name}, s.UnevaluatedProperties, member) {
				return false
			}
		}
	case []any:
		if s.UnevaluatedItems == nil {
			return true
		}
		for i, element := range value {
			if !rest(token{index: i + 1}, s.UnevaluatedItems, element) {
				return false
			}
		}
	}
	return true
}
