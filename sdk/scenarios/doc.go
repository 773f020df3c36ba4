// Package scenarios tests the workers of all languages with one suite. See README.md.
package scenarios
