package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
)

// source is where a setting came from: its kind, and the flag, the variable, or
// the file and line.
type source struct {
	kind  string
	where string
}

const (
	sourceFlag    = "flag"
	sourceEnv     = "environment"
	sourceFile    = "file"
	sourceDefault = "default"
)

// maxConfigBytes bounds a configuration file.
const maxConfigBytes = 1 << 20

// fileAnnotation marks flags that can be set in the configuration file.
const fileAnnotation = "holdfast_file"

// fromFile allows these flags in the configuration file, as keys of the same
// names.
func fromFile(flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		annotate(flags.Lookup(name), fileAnnotation, name)
	}
}

// applyFile sets flags from the file of --config, unless they came from the
// command line or a variable.
func (a *app) applyFile(flags *pflag.FlagSet) error {
	config := flags.Lookup("config")
	if config == nil || config.Value.String() == "" {
		return nil
	}
	file := configFile{name: config.Value.String(), flags: flags}
	if err := file.read(); err != nil {
		return err
	}
	for _, value := range file.values {
		flag := flags.Lookup(value.key)
		if flag.Changed {
			continue
		}
		if err := flags.Set(value.key, value.text); err != nil {
			return file.refuse(value.line, value.key, "%v", refuseValue(flag, value.text, errors.Unwrap(err)))
		}
		a.sources[value.key] = source{sourceFile, file.name + ":" + strconv.Itoa(value.line)}
	}
	return nil
}

// blame adds the variable, or the line of the file, to an error about a setting
// that came from there.
func (a *app) blame(err error) error {
	var usage *usageError
	if !errors.As(err, &usage) {
		return err
	}
	name, isFlag := strings.CutPrefix(usage.err.Fields.Field, "--")
	from, ok := a.sources[name]
	if !isFlag || !ok {
		return err
	}
	blamed := *usage.err
	blamed.Message = from.where + ": " + usage.err.Message
	if from.kind == sourceFile {
		blamed.Message = from.where + ": key " + name + ": " + usage.err.Message
	}
	return &usageError{&blamed, usage.passing}
}

// configFile is a configuration file: a mapping of settings to values.
type configFile struct {
	name   string
	flags  *pflag.FlagSet
	values []fileValue
}

type fileValue struct {
	key, text string
	line      int
}

func (c *configFile) refuse(line int, key, format string, args ...any) error {
	where := c.name
	if line > 0 {
		where += ":" + strconv.Itoa(line)
	}
	if key != "" {
		where += ": key " + key
	}
	return wrongUsage(key, "%s: %s", where, fmt.Sprintf(format, args...))
}

func (c *configFile) read() error {
	f, err := os.Open(c.name)
	if err != nil {
		return passingTrouble("--config", "--config: %v", err)
	}
	content, err := io.ReadAll(io.LimitReader(f, maxConfigBytes+1))
	if err = errors.Join(err, f.Close()); err != nil {
		return passingTrouble("--config", "--config: %v", err)
	}
	if len(content) > maxConfigBytes {
		return c.refuse(0, "", "it has more than %d bytes", maxConfigBytes)
	}
	decoder := yaml.NewDecoder(bytes.NewReader(content))
	var document yaml.Node
	switch err := decoder.Decode(&document); {
	case errors.Is(err, io.EOF):
		return c.refuse(0, "", "it is empty; %s", c.allowedKeys())
	case err != nil:
		return c.refuseYAML(content, err)
	}
	if err := decoder.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return c.refuse(0, "", "it holds more than one document: one is allowed")
	}
	root := document.Content[0]
	if root.Kind != yaml.MappingNode {
		return c.refuse(root.Line, "", "it must be a mapping, such as `id: n1`; %s", c.allowedKeys())
	}
	for i := 0; i+1 < len(root.Content); i += 2 {
		if err := c.readEntry(root.Content[i], root.Content[i+1]); err != nil {
			return err
		}
	}
	return nil
}

// yamlLine is where the parser found a fault.
var yamlLine = regexp.MustCompile(`^yaml: line (\d+): `)

func (c *configFile) refuseYAML(content []byte, err error) error {
	for i, line := range bytes.Split(content, []byte{'\n'}) {
		if text := bytes.TrimLeft(line, " \t"); len(text) > 0 && bytes.ContainsRune(line[:len(line)-len(text)], '\t') {
			return c.refuse(i+1, "", "it begins with a tab: use spaces")
		}
	}
	line, text := 0, err.Error()
	if at := yamlLine.FindStringSubmatch(text); at != nil {
		line, _ = strconv.Atoi(at[1])
		text = strings.TrimPrefix(text, at[0])
	}
	return c.refuse(line, "", "it is not YAML: %s", strings.TrimPrefix(text, "yaml: "))
}

func (c *configFile) readEntry(key, value *yaml.Node) error {
	flag := c.flags.Lookup(key.Value)
	if key.Kind != yaml.ScalarNode || flag == nil || len(flag.Annotations[fileAnnotation]) == 0 {
		return c.refuse(key.Line, key.Value, "there is no such key; %s", c.allowedKeys())
	}
	for _, earlier := range c.values {
		if earlier.key == key.Value {
			return c.refuse(key.Line, key.Value, "it is in line %d already", earlier.line)
		}
	}
	if value.Kind == yaml.AliasNode {
		value = value.Alias
	}
	text := value.Value
	switch {
	case key.Value == "peers" && value.Kind != yaml.ScalarNode:
		var err error
		if text, err = c.peers(value); err != nil {
			return err
		}
	case value.Kind != yaml.ScalarNode:
		return c.refuse(value.Line, key.Value, "it takes one value, and no list or mapping")
	case value.Tag == "!!null":
		return c.refuse(key.Line, key.Value, "it has no value: write one behind the colon, or leave the key out")
	}
	c.values = append(c.values, fileValue{key: key.Value, text: text, line: key.Line})
	return nil
}

// peers converts a mapping of ids to addresses, or a list of id=address, to the form of
// --peers.
func (c *configFile) peers(value *yaml.Node) (string, error) {
	var peers []string
	for i, entry := range value.Content {
		if entry.Kind != yaml.ScalarNode || entry.Tag == "!!null" {
			return "", c.refuse(entry.Line, "peers", "each entry is an id and an address, such as `n1: 10.0.0.1:7400`")
		}
		if value.Kind == yaml.MappingNode && i%2 == 1 {
			peers[i/2] += "=" + entry.Value
		} else {
			peers = append(peers, entry.Value)
		}
	}
	return strings.Join(peers, ","), nil
}

func (c *configFile) allowedKeys() string {
	var keys []string
	c.flags.VisitAll(func(flag *pflag.Flag) {
		if len(flag.Annotations[fileAnnotation]) > 0 {
			keys = append(keys, flag.Name)
		}
	})
	slices.Sort(keys)
	return "the keys are " + strings.Join(keys, ", ")
}
