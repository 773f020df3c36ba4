// Package config defines the settings of a node, loads them, and validates them.
//
// Every setting is a flag. The same name is a key of the YAML file that --config names and, in
// upper case with a prefix, an environment variable. In order of precedence a value comes from:
//
//  1. the command line
//  2. the environment
//  3. the configuration file
//  4. the default of the flag
//
// All sources go through the flag's own parser, so they accept the same syntax. A command calls
// [Bind] to define the flags, [Sources.Load] after parsing to apply the environment and the file,
// and [Settings.Resolve] to obtain a validated [node.Config]. [Sources.Effective] lists the result
// for "holdfast config show".
//
// Values are taken literally: nothing expands variables or ~.
//
// An invalid setting is reported as an [*Error].
package config
