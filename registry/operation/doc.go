// Package operation defines the writes that can be combined in an atomic batch; see
// [registry.Batches]. Each type is named after the method that performs the write on its own, and
// has that method's arguments as its fields.
package operation
