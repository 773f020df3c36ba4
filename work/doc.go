// Package work is for programs that have work done on a cluster. A job is your
// function and your types:
//
//	w := work.NewWorker(c)
//	work.Handle(w, "email", func(ctx context.Context, run *work.Run, in Email) (Receipt, error) {
//		return send(ctx, in)
//	})
//	go w.Run(ctx)
//	job, err := work.Submit(ctx, c, "email", Email{To: "ann@example.com"}, work.ID("email-1"))
//	…
//	receipt, err := work.Await[Receipt](ctx, c, job.ID)
//
// A job is a process of the registry, and the cluster keeps all that matters of
// it: a worker that dies loses nothing. So what is done by hand with package
// client or the holdfast program works on jobs too.
//
// # What happens once
//
// A job finishes once, with one result. Its handler may run several times: after an error, after a
// wait, and when its worker died or lost its lease. What must not be repeated goes into a durable
// step, with [Do]: a replay gets the recorded outcome. [Timer], [OnSignal] and [Question] suspend
// the job without holding a worker, and [Version] lets code change while jobs are in flight. A job
// that is submitted with [Once] is started at most once, and may then finish without a result.
//
// # Stopping
//
// A handler must stop when its context ends. Nothing can stop it from outside,
// but from then on its writes are refused. To let a program end cleanly, end
// the context of Worker.Run and wait until it returns.
package work
