package workload

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/worker"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	// openMeteredTrees keeps steps waiting under every key, and leaves the last worker little to do.
	openMeteredTrees = 4
	// meteredLabel is the key of the label that all jobs of a metered tree inherit. Its value is the root's ID.
	meteredLabel = "metered"
)

// meteredTree is an operator who submits one tree of [history.MeteredPlan], and raises its budgets.
type meteredTree struct {
	*Workers
	plan            history.MeteredPlan
	submitted, done bool
	// raises are by the name of the job that has the budget.
	raises map[string][]history.Raise
}

// meter sets the limits of the steps, and then submits and tends metered trees until the load ends.
func (ws *Workers) meter(load context.Context) {
	for load.Err() == nil && !ws.limitSteps(load) {
		ws.rest(load, 200*time.Millisecond, 400*time.Millisecond)
	}
	var tending sync.WaitGroup
	defer tending.Wait()
	tending.Go(func() {
		for ; load.Err() == nil; ws.rest(load, 100*time.Millisecond, 300*time.Millisecond) {
			_ = ws.readStepKeys(load, false) // a fault may prevent it
		}
	})
	open := make(chan struct{}, openMeteredTrees)
	for i := 0; ; i++ {
		open <- struct{}{}
		if load.Err() != nil {
			return
		}
		t := &meteredTree{Workers: ws, plan: ws.makeMeteredTree(i), raises: make(map[string][]history.Raise)}
		ws.meteredTrees = append(ws.meteredTrees, t)
		tending.Go(func() {
			t.tend(load)
			<-open
		})
	}
}

// limitSteps sets the limits of the steps' keys, and reports whether metered trees can be submitted.
func (ws *Workers) limitSteps(ctx context.Context) bool {
	perMs := uint64(history.StepWindow.Milliseconds())
	for key, limit := range map[string]registry.Limit{
		history.SlotKey: {Running: new(uint64(history.StepSlots))},
		history.RateKey: {Starts: history.StepStarts, PerMs: perMs},
		history.UnitKey: {UnitRates: &registry.UnitRates{Rates: []registry.UnitRate{{Unit: history.Unit, Amount: history.StepUnits, PerMs: perMs}}}},
	} {
		if ws.outside.SetLimit(ctx, registry.LimitTarget{Key: key}, limit) != nil {
			return false
		}
	}
	return true
}

// readStepKeys records what the cluster counts under the steps' keys.
func (ws *Workers) readStepKeys(ctx context.Context, final bool) error {
	limits, err := registry.Collect(ctx, ws.outside.ListLimits)
	if err != nil {
		return err
	}
	var readings []history.KeyReading
	for _, l := range limits {
		if !slices.Contains(history.StepKeys(), l.Key) {
			continue
		}
		reading := history.KeyReading{Key: l.Key, AtNs: ws.recorder.NowNs(), Final: final, Slots: l.Running, Starts: l.Starts}
		if l.Steps != nil {
			reading.Running, reading.Waiting, reading.Units = l.Steps.Running, l.Steps.Waiting, history.UnitsIn(l.Steps.Used)
		}
		readings = append(readings, reading)
	}
	ws.recorder.Metering(history.Metering{Readings: readings})
	return nil
}

// finishMeteredTrees tends the trees until they are done or ctx ends.
func (ws *Workers) finishMeteredTrees(ctx context.Context) {
	var tending sync.WaitGroup
	for _, t := range ws.meteredTrees {
		tending.Go(func() { t.tend(ctx) })
	}
	tending.Wait()
}

// recordMeteredTrees reads the final state of the trees and the keys, once no worker is left.
func (ws *Workers) recordMeteredTrees(ctx context.Context) (err error) {
	if len(ws.meteredTrees) == 0 {
		return nil
	}
	for _, t := range ws.meteredTrees {
		records, listErr := t.list(ctx)
		if listErr == nil {
			ws.recorder.Metering(history.Metering{Jobs: t.ends(t.plan, records)})
		}
		err = errors.Join(err, listErr)
	}
	return errors.Join(err, ws.readStepKeys(ctx, true))
}

// tend advances until the tree is done or ctx ends. After an error, the next turn tries again.
func (t *meteredTree) tend(ctx context.Context) {
	for ; !t.done && ctx.Err() == nil; t.rest(ctx, 100*time.Millisecond, 300*time.Millisecond) {
		_ = t.advance(ctx)
	}
}

func (t *meteredTree) advance(ctx context.Context) error {
	if !t.submitted {
		options := append(worker.MeteredOptions(t.plan), work.ID(t.plan.Name), work.Label(meteredLabel, t.plan.Name))
		_, err := work.Submit(ctx, t.outside, worker.MeteredKind, t.plan, options...)
		t.submitted = err == nil
		return err
	}
	records, err := t.list(ctx)
	if err != nil {
		return err
	}
	// A job spawns its children before it finishes, and the listing has one page.
	finished := true
	for name, record := range records {
		if err := t.raise(ctx, name, record); err != nil {
			return err
		}
		finished = finished && record.Status.State.Terminal()
	}
	t.done = finished
	return nil
}

// raise adds to a job's own budget if steps are waiting for that, or repeats a raise of unknown outcome.
func (t *meteredTree) raise(ctx context.Context, name string, record *registry.ProcessRecord) error {
	raises := t.raises[name]
	if len(raises) == 0 || raises[len(raises)-1].Acknowledged {
		if !ownBudget(record).Exhausted {
			return nil
		}
		invokeNs := time.Now().UnixNano() - t.options.Began.UnixNano()
		raises = append(raises, history.Raise{Amount: uint64(40 + t.draw(80)), InvokeNs: invokeNs})
		t.raises[name] = raises
	}
	last := &raises[len(raises)-1]
	// Without a client session, only the request ID keeps the repeat from counting.
	for range 2 {
		add := []registry.Amount{{Unit: history.Unit, Value: last.Amount}}
		if err := t.sessionless.RaiseBudget(ctx, record.ID, add, fmt.Sprint(name, "#", len(raises))); err != nil {
			return err
		}
	}
	last.Acknowledged = true
	return nil
}

// ownBudget returns the budget that a job was given, or the zero value.
func ownBudget(record *registry.ProcessRecord) registry.BudgetStatus {
	if len(record.Budgets) > 0 && record.Budgets[0].ProcessID == record.ID {
		return record.Budgets[0]
	}
	return registry.BudgetStatus{}
}

// list returns the jobs of the tree by the names in their plans.
func (t *meteredTree) list(ctx context.Context) (map[string]*registry.ProcessRecord, error) {
	filter := registry.ProcessListFilter{Status: registry.StatusAny, Labels: []registry.Label{{Key: meteredLabel, Value: t.plan.Name}}}
	page, err := t.outside.ListProcesses(ctx, filter, registry.PageRequest{})
	if err != nil {
		return nil, err
	}
	records := make(map[string]*registry.ProcessRecord)
	for _, record := range page.Items {
		var plan history.MeteredPlan
		if err := json.Unmarshal(record.Input.Metadata, &plan); err != nil {
			return nil, err
		}
		records[plan.Name] = &record
	}
	return records, nil
}

// ends describes the job of a plan and those below it.
func (t *meteredTree) ends(plan history.MeteredPlan, records map[string]*registry.ProcessRecord) []history.MeteredJob {
	job, record := history.MeteredJob{Name: plan.Name, Budgets: plan.Budgets}, records[plan.Name]
	if record == nil {
		job.Problem = "it does not exist"
		return []history.MeteredJob{job}
	}
	if record.Status.State != registry.StateCompleted {
		text, _ := json.Marshal(record) // a record always has a JSON form
		job.Problem = string(text)
	}
	if record.Runs.Usage != nil {
		job.Charged = history.UnitsIn(record.Runs.Usage.Own)
	}
	if plan.Budget > 0 {
		b := ownBudget(record)
		job.Budget = &history.BudgetEnd{
			Initial: plan.Budget, Wait: plan.Wait, Raises: t.raises[plan.Name], Total: history.UnitsIn(b.Total), Spent: history.UnitsIn(b.Spent), Reserved: history.UnitsIn(b.Reserved),
		}
	}
	jobs := []history.MeteredJob{job}
	for _, child := range plan.Children {
		jobs = append(jobs, t.ends(child, records)...)
	}
	return jobs
}
