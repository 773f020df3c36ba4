package rules_test

import (
	"reflect"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/wire/wiretest"
)

// eachChange changes one part of a value after another, calls visit, and undoes the change.
func eachChange(v reflect.Value, path string, visit func(path string)) {
	before := reflect.New(v.Type()).Elem()
	before.Set(v)
	defer v.Set(before)
	switch v.Kind() {
	case reflect.Struct:
		for f, field := range v.Fields() {
			eachChange(field, path+"."+f.Name, visit)
		}
		return
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		if !before.IsNil() {
			v.Elem().Set(before.Elem())
			eachChange(v.Elem(), path, visit)
			v.SetZero()
		}
	case reflect.Slice:
		v.Set(reflect.AppendSlice(reflect.Zero(v.Type()), before))
		if v.Len() > 0 {
			eachChange(v.Index(0), path, visit)
		}
		v.Set(reflect.Append(v, reflect.Zero(v.Type().Elem())))
	case reflect.String:
		v.SetString(v.String() + "x")
	case reflect.Bool:
		v.SetBool(!v.Bool())
	default:
		v.SetUint(v.Uint() ^ 1)
	}
	visit(path)
}

// A field that Similar forgets would be replaced with that of the template.
func TestSimilar_ComparesEveryField(t *testing.T) {
	varying := []string{".ID", ".Input.Metadata", ".Parent.Name", ".Parent.KeyID"}
	template, r := wiretest.Full[registry.ProcessRegistration](1), wiretest.Full[registry.ProcessRegistration](1)
	template.Input.Kind, r.Input.Kind = registry.InputExternal, registry.InputExternal
	if !rules.Similar(&template, &r) {
		t.Fatal("equal registrations are not similar")
	}
	eachChange(reflect.ValueOf(&r).Elem(), "", func(path string) {
		similar := rules.Similar(&template, &r)
		if similar != slices.Contains(varying, path) {
			t.Errorf("Similar is %t for registrations that differ in %s", similar, path)
		}
		expanded, own := template, rules.VariationOf(&r)
		own.Apply(&expanded)
		if similar && !reflect.DeepEqual(expanded, r) {
			t.Errorf("a variation loses %s", path)
		}
	})
}
