package faultnet

import (
	"fmt"
	"time"
)

// Clients is the link endpoint that represents all clients.
const Clients = "clients"

// Link is one direction between two nodes, or between [Clients] and a node.
type Link struct{ From, To string }

// String formats the link as "n1>n2".
func (l Link) String() string { return l.From + ">" + l.To }

// Back returns the opposite direction.
func (l Link) Back() Link { return Link{l.To, l.From} }

// Rule describes the faults on a link. The zero value is a healthy link.
type Rule struct {
	// Cut partitions the link. As with TCP retransmission, in-flight data arrives once the link
	// heals, unless the connection is reset first.
	Cut bool
	// Data is delayed by Delay plus a random fraction of Jitter, and is never reordered.
	Delay, Jitter time.Duration
	// Connect delays each new connection, as the round trip of TCP's handshake would.
	Connect time.Duration
	// LossPercent is the packet loss rate, simulated as a retransmission delay.
	LossPercent int
	// BytesPerSecond, if not 0, limits the bandwidth.
	BytesPerSecond int
}

// String describes the rule in a few words.
func (r Rule) String() string {
	switch {
	case r.Cut:
		return "cut"
	case r == Rule{}:
		return "fine"
	}
	text := ""
	if r.Delay > 0 || r.Jitter > 0 {
		text += fmt.Sprintf(" delay %v to %v", r.Delay, r.Delay+r.Jitter)
	}
	if r.Connect > 0 {
		text += fmt.Sprintf(" connect %v", r.Connect)
	}
	if r.LossPercent > 0 {
		text += fmt.Sprintf(" loss %d%%", r.LossPercent)
	}
	if r.BytesPerSecond > 0 {
		text += fmt.Sprintf(" %d bytes/s", r.BytesPerSecond)
	}
	return text[1:]
}

// Network is a network that faults can be injected into. All methods are safe for concurrent use.
type Network interface {
	// Name returns the network's name on the command line.
	Name() string
	// Set applies a rule to a link. It fails if the network does not support the rule; see
	// CanDelay.
	Set(link Link, rule Rule) error
	// Reset resets the connections between the two endpoints, if the network supports that.
	Reset(link Link)
	// Heal clears the rules of all links.
	Heal() error
	// CanDelay reports whether rules other than Cut are supported.
	CanDelay() bool
	// Close takes the network down.
	Close() error
}
