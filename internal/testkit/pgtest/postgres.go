package pgtest

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"

	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

// Postgres is a PostgreSQL server whose superuser, test, needs no password. Tests use [Server].
type Postgres struct {
	bin, dir string
	addr     string
	settings []string

	process *os.Process
	exited  chan struct{}
}

const (
	// nobody is the user that runs the server if the caller is root, which PostgreSQL rejects.
	nobody = 65534

	launchTimeout = time.Minute
)

// Find returns the path of the binary postgres.
func Find() (string, error) {
	if runtime.GOOS == "windows" {
		return "", errors.New("the tests control PostgreSQL with Unix signals")
	}
	path, err := prereqtest.Find("postgres")
	if err != nil {
		return "", errors.New("PostgreSQL is not installed: put postgres in PATH")
	}
	return filepath.EvalSymlinks(path)
}

// Create initializes a server that will listen on addr. Each setting has the form name=value. The
// caller must close it.
func Create(addr string, settings ...string) (*Postgres, error) {
	postgres, err := Find()
	if err != nil {
		return nil, err
	}
	// Another user cannot enter the directories of t.TempDir, or perhaps those of TMPDIR.
	dir, err := os.MkdirTemp("/tmp", "pgtest")
	if err != nil {
		return nil, err
	}
	p := &Postgres{bin: filepath.Dir(postgres), dir: dir, addr: addr, settings: settings}
	if os.Getuid() == 0 {
		if err := os.Chown(dir, nobody, nobody); err != nil {
			return nil, errors.Join(err, p.Close())
		}
	}
	if err := p.initData(); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

func (p *Postgres) command(path string, args ...string) *exec.Cmd {
	cmd := exec.Command(path, args...)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = p.dir, []string{}, sysProcAttr()
	dropRoot(cmd)
	return cmd
}

// Launch starts a server that is new or was killed, and waits until it accepts connections.
func (p *Postgres) Launch(ctx context.Context) error {
	db, err := sql.Open("pgx", p.URL("postgres"))
	if err != nil {
		return err
	}
	defer db.Close()
	ctx, cancel := context.WithTimeout(ctx, launchTimeout)
	defer cancel()
	for {
		select {
		case <-p.exited: // it does not start until the children of a killed server have noticed
			p.process = nil
		default:
		}
		if p.process == nil {
			if err := p.spawn(); err != nil {
				return err
			}
		}
		err := db.PingContext(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-time.After(25 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("PostgreSQL has not started: %w\n%s", err, p.logTail())
		}
	}
}

func (p *Postgres) spawn() error {
	host, port, _ := net.SplitHostPort(p.addr)
	args := []string{"-D", "data", "-h", host, "-p", port, "-k", ""}
	for _, setting := range p.settings {
		args = append(args, "-c", setting)
	}
	log, err := os.OpenFile(filepath.Join(p.dir, "log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd, exited := p.command(filepath.Join(p.bin, "postgres"), args...), make(chan struct{})
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		return err
	}
	p.process, p.exited = cmd.Process, exited
	go func() { cmd.Wait(); close(exited) }()
	return nil
}

func (p *Postgres) logTail() []byte {
	log, _ := os.ReadFile(filepath.Join(p.dir, "log"))
	return log[max(0, len(log)-4000):]
}

// Kill ends the server and its backends with SIGKILL.
func (p *Postgres) Kill() {
	if p.process != nil {
		signalAll(p.freeze(), syscall.SIGKILL)
		p.stop(syscall.SIGKILL)
	}
}

// Pause stops a running server and its backends with SIGSTOP. The caller must resume them.
func (p *Postgres) Pause() (resume func()) {
	backends := p.freeze()
	return func() {
		signalAll(backends, localcluster.ResumeSignal)
		p.process.Signal(localcluster.ResumeSignal)
	}
}

// freeze stops the server and its children, and returns those. Each has a process group of its own.
// A stopped server reaps none of them, so their IDs are not reused.
func (p *Postgres) freeze() []int {
	p.process.Signal(localcluster.PauseSignal)
	backends := children(p.process.Pid)
	signalAll(backends, localcluster.PauseSignal)
	return backends
}

// children returns nothing on a system without /proc.
func children(parent int) (pids []int) {
	files, _ := filepath.Glob("/proc/[0-9]*/status")
	for _, file := range files {
		status, _ := os.ReadFile(file) // the process may have exited
		if bytes.Contains(status, fmt.Appendf(nil, "\nPPid:\t%d\n", parent)) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			pids = append(pids, pid)
		}
	}
	return pids
}

func signalAll(pids []int, signal syscall.Signal) {
	for _, pid := range pids {
		if process, err := os.FindProcess(pid); err == nil {
			process.Signal(signal)
			process.Release()
		}
	}
}

func (p *Postgres) stop(signal os.Signal) {
	if p.process != nil {
		p.process.Signal(signal)
		<-p.exited
		p.process = nil
	}
}

// Close stops the server, and deletes its data.
func (p *Postgres) Close() error {
	p.stop(syscall.SIGQUIT)
	return os.RemoveAll(p.dir)
}

// URL returns the URL of a database.
func (p *Postgres) URL(database string) string {
	return "postgres://test@" + p.addr + "/" + database + "?sslmode=disable"
}
