// Package workflow replays workflows, and the calls of plain handlers. It implements sections 17 and 21 of the specification.
//
// A [Workflow] is a function from its inputs to its open calls, without a clock or I/O. A replay delivers
// stored inputs to one. An [Attempt] chooses and stores new inputs, and runs the steps. Its [Host] has
// the lease, the way to the cluster, and everything that depends on the application's types.
//
// Each branch has a goroutine, but runs only while the attempt's goroutine waits for it. So nothing
// here needs a lock, except what steps and the worker can reach. The journal is read without one, so
// only the attempt may add anything but warnings to it.
package workflow
