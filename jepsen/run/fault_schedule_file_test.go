//go:build slow

package run

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

const soundFaults = `{"binary":"/bin/other","dir":"/etc","nodes":3,"clients":8,"time_ns":1000000000,"workload":"heavy","nemeses":"kill,deaf","seed":2,"net":"proxy"}
{"fault":1,"at_ms":1936,"detail":"kill n1 (leader)","nemeses":["kill"],"leader":"n1","random":"7063673aedaf729fdb03d12aac1f8a1c3883459a"}
{"fault":2,"at_ms":4885,"detail":"kill n1, n3","nemeses":["kill"],"leader":"n2","random":"7063673a9b10abdedd80867fd761c6380f28d077"}
`

func TestABadFileOfFaultsIsRefusedByNameAndLine(t *testing.T) {
	path := filepath.Join(t.TempDir(), "mine.jsonl")
	read := func(text string) (Options, error) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return ReadFaults(path)
	}
	if o, err := read(strings.ReplaceAll(soundFaults, "\n", "\r\n\r\n")); err != nil || len(o.Repeat) != 2 || o.Binary+o.Dir != "" {
		t.Fatalf("a sound file: %+v, %v", o, err)
	}
	for _, test := range []struct{ old, new, want string }{
		{soundFaults, "", "line 1: not the options"},
		{soundFaults, `{"type":"invoke"}`, "line 1: not the options"},
		{soundFaults[strings.Index(soundFaults, "\n"):], "\n", "line 2: no fault"},
		{`"nodes":3`, `"nodes":0`, "line 1"},
		{`"heavy"`, `"light"`, "line 1"},
		{`"at_ms":1936`, `"at_ms":-1`, "line 2"},
		{`"at_ms":1936`, `"at":1936`, `line 2: json: unknown field "at"`},
		{`["kill"],"leader":"n1"`, `["pause"],"leader":"n1"`, `line 2: nemesis "pause"`},
		{`["kill"],"leader":"n1"`, `[],"leader":"n1"`, `line 2: "nemeses"`},
		{`"fault":2`, `"fault":1`, `line 3: "fault"`},
		{`d077"}`, `"}`, `line 3: "random"`},
		{`d077"}`, `d0`, "line 3: not one JSON value"},
	} {
		if _, err := read(strings.Replace(soundFaults, test.old, test.new, 1)); err == nil || !strings.HasPrefix(err.Error(), path+", "+test.want) {
			t.Errorf("with %.30q: %v, want %s", test.new, err, test.want)
		}
	}
}

// FuzzParseFaults begins with spoilt files of a fixed seed, so that each test run tries some.
func FuzzParseFaults(f *testing.F) {
	const seed = 29
	f.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	for range 300 {
		text := []byte(soundFaults)
		for range 1 + random.IntN(3) {
			text[random.IntN(len(text))] = soundFaults[random.IntN(len(text))]
		}
		f.Add(text[:len(text)-random.IntN(2)*random.IntN(len(text))])
	}
	named := regexp.MustCompile(`^line \d+: `)
	f.Fuzz(func(t *testing.T, text []byte) {
		o, err := parseFaults(text)
		if err != nil {
			if !named.MatchString(err.Error()) {
				t.Errorf("no line is named: %v", err)
			}
			return
		}
		for _, round := range o.Repeat {
			if err := round.restore(new(rand.PCG)); err != nil || len(round.Nemeses) == 0 {
				t.Errorf("%+v was accepted: %v", round, err)
			}
		}
	})
}

// TestFaultsAreRepeated makes a run, and repeats its last fault alone under another seed and
// in too little time.
func TestFaultsAreRepeated(t *testing.T) {
	paralleltest.Await(t)
	binary, err := gobuild.Holdfast(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	faultsOf := func(o Options) Options {
		t.Log("seed", o.Seed)
		o.Binary, o.Dir, o.Progress = binary, t.TempDir(), logged{t}
		result, err := Run(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		expect(t, result, o.Dir)
		if o, err = ReadFaults(filepath.Join(o.Dir, FaultsFile)); err != nil {
			t.Fatal(err)
		}
		return o
	}
	o := faultsOf(Options{Nodes: 3, Clients: 2, Time: 5 * time.Second, Workload: "log", Nemeses: "transfer", Seed: 1, Net: NetProxy})
	want := o.Repeat[len(o.Repeat)-1]
	o.Repeat, o.Seed, o.Time = []Round{want}, 2, time.Millisecond
	got := faultsOf(o).Repeat
	if len(got) != 1 || got[0].Number != want.Number || got[0].Detail != want.Detail || got[0].AtMs < want.AtMs {
		t.Errorf("%+v was repeated as %+v", want, got)
	}
}
