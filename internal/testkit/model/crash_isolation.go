package model

// Spec A25: a suspect is a process whose last two dispatches have lost their leases.

func (s *State) loseLease(p *Process) {
	if p.Lease.Isolated && p.Output == nil {
		p.LostLeases = min(2, p.Lease.LostBefore+1)
	}
}

// releaseUnproven precedes a release without a failure, a delay or a suspension.
func (s *State) releaseUnproven(p *Process) {
	if s.live(p.Lease) && p.Lease.LostBefore == 2 && p.Output == nil && !s.tookTooLong(p) {
		p.LostLeases = 2
		if past := p.Runs.PastLeases; len(past) > 0 && past[len(past)-1].Code == "" {
			p.LostLeases = 1
		}
	}
}

// releaseToWait precedes a suspension or a delay.
func (s *State) releaseToWait(p *Process) {
	if !s.live(p.Lease) || p.Output != nil {
		return
	}
	p.LostLeases = min(1, p.Lease.LostBefore)
	if p.Runs.Failures+1 == p.Registration.Policy.MaxFailures {
		p.LostLeases = p.Lease.LostBefore
	}
}

func (p *Process) isSuspect() bool {
	failedCleanups := 0
	for _, past := range p.Runs.PastLeases {
		if p.CleanupEndMs > 0 && past.Code != "" && past.ClaimedAtMs >= p.Runs.Cancellation.AtMs {
			failedCleanups++
		}
	}
	return p.LostLeases == 2 && p.Output == nil && (p.CleanupEndMs == 0 || failedCleanups >= 2)
}

// RunsSuspect reports whether a claim isolates crashes, and its worker is running a suspect.
func (s *State) RunsSuspect(op ClaimNext) bool {
	for _, p := range s.Processes {
		holder := p.Lease.Owner
		sameWorker := holder.OwnerID == op.Owner.OwnerID && holder.Liveness.HostID == op.Owner.Liveness.HostID && holder.Liveness.PID == op.Owner.Liveness.PID
		if op.IsolateCrashes && sameWorker && s.live(p.Lease) && p.Lease.LostBefore == 2 && p.Output == nil {
			return true
		}
	}
	return false
}

// endProbation is called when a lease is extended.
func (s *State) endProbation(p *Process) {
	ranMs := s.ClockMs - p.Lease.ClaimedAtMs
	outlived := true
	for _, past := range p.Runs.PastLeases {
		if past.Code != "" {
			outlived = ranMs > 2*(past.EndedAtMs-past.ClaimedAtMs)
		}
	}
	if outlived && ranMs > 60_000 || ranMs > 3_600_000 || s.descendants(p).Running > 0 {
		p.Lease.LostBefore = min(1, p.Lease.LostBefore)
	}
}
