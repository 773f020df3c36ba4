package work

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"reflect"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// standIn replays a failed call of the deprecated Step. Running that call again would give it the
// result of the next call of its name.
type standIn struct {
	step  string
	chain []journal.Link
}

const (
	maxLinks         = 16
	maxLinkTextBytes = 1024
)

// impliedErrors are sentinels that errors match through an Is method, without wrapping them.
var impliedErrors = []error{errFinal, context.Canceled, context.DeadlineExceeded, os.ErrDeadlineExceeded, fs.ErrNotExist, fs.ErrExist, fs.ErrPermission}

// chainOf describes an error for a later stand-in.
func chainOf(err error) (chain []journal.Link) {
	// A nil pointer in the error must not make Step panic.
	defer func() { _ = recover() }()
	tree := errorTree(err)
	for _, wrapped := range tree[:min(len(tree), maxLinks)] {
		link := linkOf(wrapped)
		link.Fields = fieldsOf(wrapped, link.Text)
		chain = append(chain, link)
	}
	for _, implied := range impliedErrors {
		if errors.Is(err, implied) && !(&standIn{chain: chain}).Is(implied) {
			chain = append(chain, linkOf(implied))
		}
	}
	return chain
}

func linkOf(err error) journal.Link {
	return journal.Link{Type: reflect.TypeOf(err).String(), Text: rules.CutText(journal.Truncate(err.Error()), maxLinkTextBytes)}
}

// fieldsOf returns what a handler may branch on after errors.As, such as a status code: the
// exported numbers and flags, and the strings that the error's text discloses anyway.
func fieldsOf(err error, text string) []byte {
	scalar := func(v reflect.Value) (any, bool) {
		switch {
		case v.CanInt():
			return v.Int(), true
		case v.CanUint():
			return v.Uint(), true
		case v.Kind() == reflect.Bool:
			return v.Bool(), true
		}
		return v.String(), v.Kind() == reflect.String && strings.Contains(text, v.String())
	}
	v := reflect.Indirect(reflect.ValueOf(err))
	value, ok := scalar(v)
	if coded, isCoded := err.(*codedError); isCoded {
		value, ok = coded.code, true
	} else if v.Kind() == reflect.Struct {
		fields := make(map[string]any)
		for field, v := range v.Fields() {
			if value, ok := scalar(v); ok && field.IsExported() && !v.IsZero() {
				fields[field.Name] = value
			}
		}
		value, ok = fields, len(fields) > 0
	}
	if !ok {
		return nil
	}
	encoded, _ := journal.Marshal(value) // scalars always encode
	return encoded
}

func (e *standIn) Error() string {
	if len(e.chain) == 0 {
		return fmt.Sprintf("step %q failed in an earlier run", e.step)
	}
	return e.chain[0].Text
}

// Is matches a target with the type and text of a recorded error.
func (e *standIn) Is(target error) bool {
	if v := reflect.ValueOf(target); v.Kind() == reflect.Pointer && v.IsNil() {
		return false
	}
	wanted := linkOf(target)
	return slices.ContainsFunc(e.chain, func(l journal.Link) bool { return l.Type == wanted.Type && l.Text == wanted.Text })
}

// As fills a target of a recorded type with the recorded fields.
func (e *standIn) As(target any) bool {
	v := reflect.ValueOf(target).Elem()
	i := slices.IndexFunc(e.chain, func(l journal.Link) bool { return l.Type == v.Type().String() })
	if i < 0 {
		return false
	}
	switch target := target.(type) {
	case **retryError:
		return false // its delay is not recorded
	case **codedError:
		*target = &codedError{cause: &standIn{e.step, e.chain[i+1:]}}
		return json.Unmarshal(e.chain[i].Fields, &(*target).code) == nil
	}
	if v.Kind() == reflect.Pointer {
		v.Set(reflect.New(v.Type().Elem()))
		v = v.Elem()
	}
	restore(v, e.chain[i].Fields)
	return true
}

// restore sets a value from the output of fieldsOf. It bypasses the type's own JSON methods and tags,
// as fieldsOf does.
func restore(v reflect.Value, text []byte) {
	var n int64
	var u uint64
	var b bool
	var s string
	var fields map[string]json.RawMessage
	switch decodes := func(into any) bool { return json.Unmarshal(text, into) == nil }; {
	case !v.CanSet():
	case v.CanInt() && decodes(&n):
		v.SetInt(n)
	case v.CanUint() && decodes(&u):
		v.SetUint(u)
	case v.Kind() == reflect.Bool && decodes(&b):
		v.SetBool(b)
	case v.Kind() == reflect.String && decodes(&s):
		v.SetString(s)
	case v.Kind() == reflect.Struct && decodes(&fields):
		for field, v := range v.Fields() {
			restore(v, fields[field.Name])
		}
	}
}
