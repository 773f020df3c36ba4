//go:build slow

package main

import (
	"strings"
	"testing"
)

func TestSimulate_RejectsBadFlagsBeforeTheBuild(t *testing.T) {
	for args, want := range map[string]string{
		"--time 5s":                            "--time must be",
		"--time 100h":                          "use --runs",
		"--runs 0":                             "--runs must be",
		"--parallel 0":                         "--parallel must be",
		"--seed 18446744073709551615 --runs 2": "--seed is too large",
		"--nemesis crash,kill":                 `unknown fault "kill"`,
		"--nemesis crash --no-scripts":         "either",
		"--cpu-time -1m":                       "--cpu-time must",
		"--consensus --unrepeatable":           "needs the runtime overlay",
		"--nemesis swarm":                      `unknown fault "swarm"`,
		"--consensus --nemesis worker-crash":   `unknown fault "worker-crash"`,
		"--consensus --require job":            `unknown situation "job"`,
		"--mutant none":                        `unknown mutant "none"`,
		"--require luck":                       `unknown situation "luck"`,
	} {
		code, stdout, stderr := jepsen(t, strings.Fields("simulate "+args)...)
		if code != 2 || stdout != "" || !strings.Contains(stderr, want) {
			t.Errorf("%s: exit code %d\n%s%s", args, code, stdout, stderr)
		}
	}
}

func TestSimulate_UnsupportedToolchainExitsWith2(t *testing.T) {
	t.Setenv("GOOS", "darwin")
	if code, _, stderr := jepsen(t, "simulate"); code != 2 || !strings.Contains(stderr, "--unrepeatable") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}

func TestSimulate_MissedSituationExitsWith2(t *testing.T) {
	code, stdout, stderr := jepsen(t, strings.Fields("simulate --unrepeatable --runs 2 --time 1m --nemesis crash --require job,torn-append")...)
	passed := strings.HasSuffix(stdout, "2m0s simulated: 2 passed, 0 failed, 0 inconclusive\n")
	if code != 2 || !passed || strings.Contains(stdout, "hash") || !strings.Contains(stderr, "situations torn-append:") {
		t.Errorf("exit code %d\n%s%s", code, stdout, stderr)
	}
}

func TestSimulate_CPUTimeEndsTheCampaign(t *testing.T) {
	code, stdout, stderr := jepsen(t, strings.Fields("simulate --unrepeatable --cpu-time 1ms --parallel 1 --time 1m --nemesis host-loss")...)
	if code != 0 || !strings.HasSuffix(stdout, "1m0s simulated: 1 passed, 0 failed, 0 inconclusive\n") {
		t.Errorf("exit code %d\n%s%s", code, stdout, stderr)
	}
}
