package run

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/nemesis"
	"github.com/holdfast-registry/holdfast/jepsen/workload"
)

// FaultsFile is the name of the list of faults in the folder of a run. Its first line has the
// Options, each further line a Round.
const FaultsFile = "faults.jsonl"

// Round is one fault, or two at once, with all that is needed to repeat it.
type Round struct {
	Number int `json:"fault"`
	// AtMs counts from the beginning of the load.
	AtMs uint32 `json:"at_ms"`
	// Detail is for people. Nemeses, Leader and Random decide the fault.
	Detail  string   `json:"detail"`
	Nemeses []string `json:"nemeses"`
	Leader  string   `json:"leader"`
	// Random is the state of the generator from which the nemeses drew, in hex.
	Random string `json:"random"`
}

func (r Round) at() time.Duration { return time.Duration(r.AtMs) * time.Millisecond }

// restore sets a generator to the state of the round.
func (r Round) restore(source *rand.PCG) error {
	state, err := hex.DecodeString(r.Random)
	if err != nil || source.UnmarshalBinary(state) != nil {
		return errors.New(`"random" is not a valid generator state`)
	}
	return nil
}

// beginFaults writes the first line, without the paths of this run.
func beginFaults(o Options) error {
	dir := o.Dir
	o.Binary, o.Programs, o.Worker, o.Dir, o.Repeat = "", nil, "", "", nil
	return addToFaults(dir, o)
}

// addToFaults writes a line at once, so that a run that breaks off leaves its faults too.
func addToFaults(dir string, line any) error {
	file, err := os.OpenFile(filepath.Join(dir, FaultsFile), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o640)
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(file).Encode(line), file.Close())
}

// ReadFaults returns the options of the run that wrote a FaultsFile, with its faults in Repeat.
func ReadFaults(path string) (Options, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return Options{}, fmt.Errorf("%w: pass the %s from the directory of an earlier run", err, FaultsFile)
	}
	o, err := parseFaults(text)
	if err != nil {
		return Options{}, fmt.Errorf("%s, %w", path, err)
	}
	return o, nil
}

func parseFaults(text []byte) (o Options, err error) {
	lines := bytes.Split(bytes.TrimRight(text, " \r\n"), []byte("\n"))
	if err := o.parseHead(lines[0]); err != nil {
		return o, fmt.Errorf("line 1: not the options of a run, which a %s must start with: %w", FaultsFile, err)
	}
	for i, line := range lines[1:] {
		if len(bytes.TrimSpace(line)) == 0 {
			continue
		}
		if err := o.parseRound(line); err != nil {
			return o, fmt.Errorf("line %d: %w", i+2, err)
		}
	}
	if len(o.Repeat) == 0 {
		return o, fmt.Errorf("line %d: no fault follows the options", len(lines)+1)
	}
	return o, nil
}

func (o *Options) parseHead(line []byte) error {
	var head Options
	if err := decodeStrictly(line, &head); err != nil {
		return err
	}
	// No paths: a file from elsewhere must not name a program to start, or a folder to write.
	*o = Options{Nodes: head.Nodes, Clients: head.Clients, Time: head.Time, Workload: head.Workload, Nemeses: head.Nemeses, Seed: head.Seed, TLS: head.TLS, Net: head.Net}
	_, badWorkload := workload.ByName(o.Workload)
	_, badNemesis := nemesis.ByNames(o.Nemeses)
	return cmp.Or(o.checkNumbers(), badWorkload, badNemesis)
}

func (o *Options) parseRound(line []byte) error {
	var round Round
	if err := decodeStrictly(line, &round); err != nil {
		return err
	}
	switch last := len(o.Repeat) - 1; {
	case round.Number < 1 || last >= 0 && round.Number <= o.Repeat[last].Number:
		return errors.New(`"fault" must be at least 1 and increase from line to line`)
	case len(round.Nemeses) == 0:
		return errors.New(`"nemeses" is empty`)
	}
	for _, name := range round.Nemeses {
		if name == "none" || !slices.Contains(strings.Split(o.Nemeses, ","), name) {
			return fmt.Errorf("nemesis %q is not among those in line 1: %s", name, o.Nemeses)
		}
	}
	o.Repeat = append(o.Repeat, round)
	return round.restore(new(rand.PCG))
}

func decodeStrictly(line []byte, into any) error {
	if !json.Valid(line) {
		return errors.New("not one JSON value")
	}
	decoder := json.NewDecoder(bytes.NewReader(line))
	decoder.DisallowUnknownFields()
	return decoder.Decode(into)
}
