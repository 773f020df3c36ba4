package fsm

import (
	"errors"
	"fmt"
)

func (l *stateLoader) loadArchive(payload []byte) error {
	row := &l.state.archive.archiveRow
	if row.Last > 0 {
		return errors.New("the archive comes twice")
	}
	if err := decodeMsgpack(payload, row); err != nil {
		return err
	}
	if row.Last == 0 {
		return errors.New("the archive has no position")
	}
	return nil
}

func (l *stateLoader) loadFinish(payload []byte) error {
	var frame finishFrame
	if err := decodeMsgpack(payload, &frame); err != nil {
		return err
	}
	if frame.Removed == nil {
		return l.addFinish(new(frame.finish))
	}
	l.removed = new(frame.finish)
	return l.beginProcess(frame.Removed, l.state.share)
}

func (l *stateLoader) loadFinishEvent(payload []byte) error {
	if l.removed == nil {
		return errors.New("an event that belongs to no finish")
	}
	return l.loadEvent(payload)
}

// addFinish appends an entry to the backlog once its generation has been read.
func (l *stateLoader) addFinish(f *finish) error {
	a, p := &l.state.archive, l.state.generationOf(f)
	if a.ID == "" || f.Cursor.Position != a.Cursor.Position+uint64(a.backlog.Len())+1 {
		return fmt.Errorf("the finish at position %d is out of order", f.Cursor.Position)
	}
	if p == nil || !p.over() || p.id != f.ProcessID || p.life != f.Life || a.find(p) != nil {
		return fmt.Errorf("the finish of process %q comes twice, or without its finished generation", f.ProcessID)
	}
	f.ProcessID, f.size = p.id, p.ownBytes()
	a.add(f)
	return nil
}

func (l *stateLoader) finishBacklog() error {
	if a := &l.state.archive; a.ID != "" && a.Cursor.Position+uint64(a.backlog.Len()) != a.Last {
		return fmt.Errorf("the backlog does not end at position %d", a.Last)
	}
	return nil
}
