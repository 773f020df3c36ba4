package deploycheck

import (
	"os"
	"strings"
	"testing"
)

func TestValidateCommand(t *testing.T) {
	err := ValidateCommand([]string{"/usr/bin/docker", "run", "worker"})
	if err == nil || !strings.Contains(err.Error(), "would not pass HOLDFAST_CHECK on") {
		t.Errorf("a launcher that drops the environment gives %v", err)
	}
	if err := ValidateCommand([]string{"sudo", "--preserve-env=HOLDFAST_CHECK", "worker"}); err != nil {
		t.Errorf("a launcher that passes the variable on is rejected: %v", err)
	}
	if err := ValidateCommand(os.Args[:1]); err != nil {
		t.Errorf("an ordinary binary is rejected: %v", err)
	}
}
