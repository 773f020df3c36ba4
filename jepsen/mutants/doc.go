// Package mutants implements mutation testing for the fault-injection harness. A mutant is Holdfast
// built with one safeguard removed. [All] and [Rules] list the mutants, each with the run or test
// that must catch it.
package mutants
