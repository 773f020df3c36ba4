package journal

// DryRun is implemented by the registry of worktest.Replay. A worker over such a registry runs no
// step function, and reports to it instead.
type DryRun interface {
	// WouldRun reports a step or wait that the journal does not have. early means that recorded
	// entries are still unreached. If it returns true the call yields a zero value; otherwise the
	// job is suspended there.
	WouldRun(name string, early bool) (proceed bool)
	// Renamed reports a value with a field that seems to have been renamed.
	Renamed(message string)
	// Returned reports the end of the handler, with the recorded steps that it did not reach, and
	// its error with the failure code.
	Returned(unused []string, code string, err error)
}
