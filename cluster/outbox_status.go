package cluster

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// outboxes returns the outboxes in this node's state. The state's own clock does not advance without
// writes, which is when the silence of a stopped relay has to keep growing.
func (r *replica) outboxes() (list []registry.Outbox) {
	r.machine.Read(func(v fsm.View) { list = v.Outboxes(r.config.Clock.WallMs()) })
	return list
}

// seesOutboxes reports whether a caller may list the outboxes, whose errors can quote the database.
func seesOutboxes(caller *registry.Caller) bool {
	roles := []registry.Role{registry.RoleOperator, registry.RoleObserver, registry.RoleApp, registry.RoleMonitor}
	return caller == nil || !caller.Restricted() && slices.Contains(roles, caller.Role)
}

func outboxDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("holdfast_outbox_"+name, help, []string{"outbox"}, nil)
}

var (
	outboxRowsDesc     = outboxDesc("rows", "Rows that are waiting for delivery, up to 100,000, by outbox.")
	outboxDelayedDesc  = outboxDesc("delayed_rows", "Rows that a quota delays, by outbox.")
	outboxRejectedDesc = outboxDesc("rejected_rows", "Rejected rows that have been neither deleted nor superseded, up to 100,000, by outbox.")
	outboxLagDesc      = outboxDesc("lag_seconds", "Age of the oldest waiting row at the relay's last report, by outbox; 0 if none.")
	outboxReportDesc   = outboxDesc("last_report_seconds", "Time since a relay last reported, by outbox.")
	outboxFailingDesc  = outboxDesc("failing", "Whether the relay's last report had an error, by outbox.")
	outboxAcceptedDesc = outboxDesc("accepted_rows_total", "Rows that have taken effect, by outbox.")
)

// collectOutboxes reports only on the leader: to a disconnected follower, every relay seems silent.
func (n *Node) collectOutboxes(out chan<- prometheus.Metric) {
	if !n.leader.isServing() {
		return
	}
	for _, o := range n.replica.outboxes() {
		gauge := func(desc *prometheus.Desc, value float64) {
			out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, o.Name)
		}
		gauge(outboxRowsDesc, float64(o.Backlog.Rows))
		gauge(outboxDelayedDesc, float64(o.Backlog.Delayed))
		gauge(outboxRejectedDesc, float64(o.Backlog.Rejected))
		gauge(outboxLagDesc, float64(o.Backlog.LagMs)/1000)
		gauge(outboxReportDesc, float64(o.IdleMs)/1000)
		gauge(outboxFailingDesc, boolGauge(o.Backlog.Problem != ""))
		out <- prometheus.MustNewConstMetric(outboxAcceptedDesc, prometheus.CounterValue, float64(o.Accepted), o.Name)
	}
}
