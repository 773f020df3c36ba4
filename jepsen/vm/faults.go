package vm

import (
	"encoding/json"
	"fmt"
	"net"
	"time"
)

// commandTimeout only detects a hang. The guest agent responds once it has started.
const commandTimeout = 2 * time.Minute

// Pause stops the machine, with its clocks.
func (m *Machine) Pause() error { return m.monitor("stop") }

// Resume continues a paused machine. Its clocks do not count the pause.
func (m *Machine) Resume() error { return m.monitor("cont") }

// Reset reboots the machine without a shutdown, so that its unsynced data is lost.
func (m *Machine) Reset() error { return m.monitor("system_reset") }

// StepClock sets the guest's wall clock to the host's plus an offset.
func (m *Machine) StepClock(offset time.Duration) error {
	ping := command{Execute: "guest-ping"}
	if err := m.execute(agentSocket, ping); err != nil {
		return err
	}
	step := command{Execute: "guest-set-time", Arguments: map[string]int64{"time": time.Now().Add(offset).UnixNano()}}
	return m.execute(agentSocket, step)
}

// command is a request in QEMU's machine protocol, which the guest agent speaks too.
type command struct {
	Execute   string           `json:"execute"`
	Arguments map[string]int64 `json:"arguments,omitempty"`
}

func (m *Machine) monitor(name string) error {
	return m.execute(monitorSocket, command{Execute: "qmp_capabilities"}, command{Execute: name})
}

// execute runs commands on one connection.
func (m *Machine) execute(socket string, commands ...command) error {
	conn, err := net.Dial("unix", m.path(socket))
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(commandTimeout)); err != nil {
		return err
	}
	responses := json.NewDecoder(conn)
	for _, c := range commands {
		if err := json.NewEncoder(conn).Encode(c); err != nil {
			return err
		}
		if err := awaitResponse(responses); err != nil {
			return fmt.Errorf("%s: %w", c.Execute, err)
		}
	}
	return nil
}

// awaitResponse skips the monitor's greeting and its events.
func awaitResponse(responses *json.Decoder) error {
	for {
		var response struct{ Return, Error json.RawMessage }
		err := responses.Decode(&response)
		switch {
		case err != nil:
			return err
		case response.Error != nil:
			return fmt.Errorf("rejected with %s", response.Error)
		case response.Return != nil:
			return nil
		}
	}
}
