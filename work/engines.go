package work

// This is the only file outside the engine for plain jobs that may use that engine's declarations.

// chooseEngine goes by the claim, which has recorded whether the job is a workflow.
func chooseEngine(a *attempt) engine {
	if a.Process.Runs.Workflow != "" {
		return &workflowHost{handlerRun: handlerRun{attempt: a}, definition: a.worker.workflows[a.Kind()], run: a.public}
	}
	return &plainRun{attempt: a}
}

// engineState is what the engines keep between attempts. Workflows use the journal cache.
type engineState struct{ plain plainWorker }

func (w *Worker) initEngines() (err error) {
	w.plain.removed = new(removedCalls)
	w.plain.delays, err = replayDelaysFromEnvironment()
	return err
}

// shareFindings lets the replays of a deploy check learn from each other which calls were removed.
func (w *Worker) shareFindings(with *Worker) { w.plain.removed = with.plain.removed }

// A suspended plain handler may still be running when its job is restarted as a workflow, so these two
// precede the attempts of both engines.

func (w *Worker) unwindEarlierHandler(a *attempt) { w.plain.unwindSuspended(a.ID()) }
func (w *Worker) awaitEarlierHandler(a *attempt)  { w.plain.awaitEarlierHandler(a) }

func (w *Worker) closeEngines() { w.plain.awaitSuspendedHandlers(w.stopTimeout) }
