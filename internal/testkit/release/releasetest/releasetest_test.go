package releasetest

import (
	"errors"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/release"
)

func TestSelected_OlderAndRecentMakeUpAll(t *testing.T) {
	const test = "TestReleasedProgram_Upgrade/case"
	older, olderErr := selected(test, "older")
	recent, recentErr := selected(test, "recent")
	all, allErr := selected(test, "")
	if err := errors.Join(olderErr, recentErr, allErr); err != nil {
		t.Fatal(err)
	}
	if len(recent) != 2 || !slices.Equal(slices.Concat(older, recent), all) || !slices.Equal(all, release.All()) {
		t.Errorf("older is %v, recent is %v, and the default is %v", older, recent, all)
	}
}

func TestSelected_RejectsOtherNamesAndSettings(t *testing.T) {
	for test, setting := range map[string]string{"TestUpgrade": "", "TestUpgrade/ReleasedProgram": "recent", "TestReleasedProgram_Upgrade": "all"} {
		if _, err := selected(test, setting); err == nil {
			t.Errorf("%s is accepted with %q", test, setting)
		}
	}
}
