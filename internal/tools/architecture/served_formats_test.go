//go:build slow

package architecture

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
)

var (
	// formatConstant matches a declaration such as "peopleFormat = 6" or "LOCK_FORMAT: Final = 7".
	formatConstant = regexp.MustCompile(`\b(\w+Format|\w+_FORMAT)(?: +uint32|: \w+)? += (\d+)\b`)
	// formatComparison matches a condition such as "v.Position().Format >= 3".
	formatComparison = regexp.MustCompile(`(?i)format(?:\(\w*\)|"\])? (?:[<>]=?|[=!]==?) ([1-9]\d*)\b`)
)

// otherFormats are the constants that do not name a storage format of the past.
var otherFormats = []string{"NewestFormat", "OldestServedFormat", "identityFormat"}

// Only the state machine meets an old format, when it replays a log. Elsewhere, a condition on a format
// that every serving cluster has is always true or always false, so one of its branches is dead.
func TestFormats_NoConditionOnOldOnes(t *testing.T) {
	sources := make(map[string]string)
	for _, suffix := range []string{".go", ".py", ".ts", ".js"} {
		maps.Copy(sources, readTree(t, suffix))
	}
	isTest := regexp.MustCompile(`_test\.go$|/tests?/|^internal/testkit/`)
	maps.DeleteFunc(sources, func(name, _ string) bool { return isTest.MatchString(name) })
	for _, place := range oldFormatConditions(sources, int(fsm.OldestServedFormat)) {
		t.Errorf("%s names a storage format that every serving cluster has: delete the condition, and its dead branch", place)
	}
}

func TestOldFormatConditions_Sources(t *testing.T) {
	const constants = "const oldFormat = 6\nconst floorFormat uint32 = 7\nconst newFormat = 8\nif s.Format >= 2 || s.Format >= oldFormat {}"
	for line, want := range map[string]int{
		"if v.Position().Format < 3 {":   1,
		"if status.ReadsFormat >= 7 {":   1,
		"if status.ReadsFormat > 0 {":    0,
		"if v.Position().Format >= 8 {":  0,
		"needs(ctx, fsm.oldFormat)":      1,
		"if format < floorFormat {":      1,
		"if format < newFormat {":        0,
		`if status["format"] < 7:`:       1,
		"if (member.format === 4) {":     1,
		"const ownFormat = 3":            0,
		"A_FORMAT: Final = 3\nA_FORMAT)": 1,
	} {
		found := oldFormatConditions(map[string]string{"fsm/a.go": constants, "decide/b.go": line}, 7)
		if len(found) != want {
			t.Errorf("%s: found %q, want %d", line, found, want)
		}
	}
}

// oldFormatConditions returns the lines outside fsm that compare a format with a number up to floor, or
// that use a constant for such a number.
func oldFormatConditions(sources map[string]string, floor int) (found []string) {
	isOld := func(number string) bool {
		format, _ := strconv.Atoi(number)
		return format <= floor
	}
	var constants []string
	for _, source := range sources {
		for _, match := range formatConstant.FindAllStringSubmatch(source, -1) {
			if isOld(match[2]) && !slices.Contains(otherFormats, match[1]) {
				constants = append(constants, match[1])
			}
		}
	}
	use := regexp.MustCompile(`\b(` + strings.Join(constants, "|") + `)\b`)
	for _, name := range slices.Sorted(maps.Keys(sources)) {
		if strings.HasPrefix(name, "fsm/") {
			continue
		}
		for i, line := range strings.Split(sources[name], "\n") {
			code, _, _ := strings.Cut(line, "//")
			if !strings.Contains(strings.ToLower(code), "format") {
				continue
			}
			compared := formatComparison.FindStringSubmatch(code)
			if compared != nil && isOld(compared[1]) || use.MatchString(code) && !formatConstant.MatchString(code) {
				found = append(found, fmt.Sprintf("%s:%d", name, i+1))
			}
		}
	}
	return found
}
