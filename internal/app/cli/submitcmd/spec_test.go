//go:build slow

package submitcmd

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestJobsFile_HasFieldsOfJobSpec(t *testing.T) {
	proto, err := os.ReadFile("../../../../transport/pb/holdfast/v1/jobs_client.proto")
	if err != nil {
		t.Fatal(err)
	}
	_, message, _ := strings.Cut(string(proto), "message JobSpec {")
	message, _, _ = strings.Cut(message, "\n}")
	var want []string
	for _, field := range regexp.MustCompile(`(\w+) = \d+;`).FindAllStringSubmatch(message, -1) {
		if field[1] != "large_input" { // the command uploads a large input itself
			want = append(want, field[1])
		}
	}
	if !slices.Equal(lineFields, slices.Sorted(slices.Values(want))) {
		t.Errorf("a line has %v, and JobSpec %v", lineFields, want)
	}
}
