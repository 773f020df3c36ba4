package deploycheck

import (
	"os"
	"strings"
	"testing"
)

func TestValidateCommand(t *testing.T) {
	for want, command := range map[string][]string{
		"would not pass HOLDFAST_CHECK on": {"/usr/bin/docker", "run", "worker"},
		"no-such-worker":                   {"no-such-worker"},
	} {
		if err := ValidateCommand(command); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want an error with %q", command, err, want)
		}
	}
	if err := ValidateCommand(os.Args[:1]); err != nil {
		t.Errorf("a binary of this module is rejected: %v", err)
	}
}
