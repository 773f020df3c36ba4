package cluster

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
)

func TestMeter_LogsProgress(t *testing.T) {
	for size, want := range map[int64]string{400: "bytes=100 of_bytes=400 percent=25", 0: "bytes=100\n"} {
		var log bytes.Buffer
		m := newMeter(slog.New(slog.NewTextHandler(&log, nil)), nil, "restoring a snapshot", size)
		reader := meteredReader{Reader: strings.NewReader(strings.Repeat("x", 200)), meter: m}
		half := make([]byte, 50)
		if _, err := io.ReadFull(reader, half); err != nil || log.Len() > 0 {
			t.Fatalf("it says something at once: %s (%v)", &log, err)
		}
		m.since = m.since.Add(-progressInterval)
		if _, err := io.ReadFull(reader, half); err != nil || !strings.Contains(log.String(), want) {
			t.Errorf("%q (%v), want %q", log.String(), err, want)
		}
	}
}

func TestMeter_AbortsWhenNodeCloses(t *testing.T) {
	closing := make(chan struct{})
	m := newMeter(slog.New(slog.DiscardHandler), closing, "writing a snapshot", 0)
	if _, err := (meteredWriter{io.Discard, m}).Write([]byte("x")); err != nil {
		t.Error(err)
	}
	close(closing)
	if _, err := (meteredWriter{io.Discard, m}).Write([]byte("x")); !errors.Is(err, errClosed) {
		t.Errorf("it goes on writing: %v", err)
	}
	if _, err := (meteredReader{Reader: strings.NewReader("x"), meter: m}).Read(make([]byte, 1)); !errors.Is(err, errClosed) {
		t.Errorf("it goes on reading: %v", err)
	}
}
