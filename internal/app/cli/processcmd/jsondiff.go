package processcmd

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// compare calls differ for each field in which two JSON values differ, passing the path of the field
// and both values. A missing value is nil.
func compare(a, b registry.JSON, differ func(path string, a, b any)) {
	var before, after any
	if json.Unmarshal(a, &before) == nil && json.Unmarshal(b, &after) == nil {
		compareValues("", before, after, differ)
	}
}

func compareValues(path string, a, b any, differ func(path string, a, b any)) {
	object, isObject := a.(map[string]any)
	other, alsoObject := b.(map[string]any)
	list, isList := a.([]any)
	otherList, alsoList := b.([]any)
	switch {
	case isObject && alsoObject:
		names := slices.Collect(maps.Keys(object))
		for name := range other {
			if _, ok := object[name]; !ok {
				names = append(names, name)
			}
		}
		slices.Sort(names)
		for _, name := range names {
			compareValues(strings.TrimPrefix(path+"."+name, "."), object[name], other[name], differ)
		}
	case isList && alsoList && len(list) == len(otherList):
		for i := range list {
			compareValues(path+"["+strconv.Itoa(i)+"]", list[i], otherList[i], differ)
		}
	case fmt.Sprint(a) != fmt.Sprint(b):
		differ(path, a, b)
	}
}
