package soak

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/pgtest"
	"github.com/holdfast-registry/holdfast/jepsen/sdkload"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

// measuredNode is the index of the node that is never killed.
const measuredNode = 0

var languages = []string{"go", "python", "typescript"}

// nodeFlags compact the log several times a minute, and keep a slow disk from stopping a node.
var nodeFlags = []string{
	"--pprof", "--snapshot-entries", "512", "--snapshot-interval", "2s", "--trailing-logs", "1024", "--append-limit", hangTimeout.String(),
	"--log-max-age", logMaxAge.String(),
}

// deployment is the system under test.
type deployment struct {
	binary  string
	network *faultnet.Proxy
	cluster *localcluster.Cluster
	admin   *client.Client
	https   *http.Client
	// env tells a process how to reach the cluster.
	env         []string
	database    *sql.DB
	databaseURL string
	// measuredWorkers are never killed. services are the archiver and the relay.
	measuredWorkers, otherWorkers, services []*process
	cleanups                                []func() error
}

func (d *deployment) onClose(cleanup func() error) { d.cleanups = append(d.cleanups, cleanup) }

func (d *deployment) close() (err error) {
	for _, cleanup := range slices.Backward(d.cleanups) {
		err = errors.Join(err, cleanup())
	}
	return err
}

// deploy builds and starts everything. The caller must close the deployment, even after an error.
func (s *soak) deploy(ctx context.Context) (err error) {
	fmt.Fprintln(s.Progress, "building the nodes")
	s.onClose(func() error { return os.RemoveAll(s.buildDir()) })
	if s.binary, err = buildNode(ctx, s.buildDir(), s.PlantLeak); err != nil {
		return err
	}
	fmt.Fprintln(s.Progress, "starting PostgreSQL, the nodes and the workers")
	s.began = time.Now()
	for _, step := range []func(context.Context) error{s.startDatabase, s.startCluster, s.connect, s.startServices, s.startWorkers} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (s *soak) buildDir() string { return filepath.Join(s.Dir, "build") }

func (s *soak) startDatabase(ctx context.Context) error {
	addrs, err := localcluster.FreeAddrs(1)
	if err != nil {
		return err
	}
	server, err := pgtest.Create(addrs[0], "fsync=off", "max_wal_size=128MB", "log_min_messages=fatal", "log_checkpoints=off")
	if err != nil {
		return err
	}
	s.onClose(server.Close)
	if err := server.Launch(ctx); err != nil {
		return err
	}
	s.databaseURL = server.URL("postgres")
	if s.database, err = sql.Open("pgx", s.databaseURL); err != nil {
		return err
	}
	s.onClose(s.database.Close)
	s.database.SetMaxOpenConns(4)
	if _, err := s.database.ExecContext(ctx, effectsSchema); err != nil {
		return err
	}
	return worksql.CreateTables(ctx, s.database)
}

func (s *soak) startCluster(ctx context.Context) (err error) {
	s.network = faultnet.NewProxy()
	s.onClose(s.network.Close)
	s.cluster, err = localcluster.NewCluster(localcluster.Options{Binary: s.binary, Dir: s.Dir, TLS: true, Front: s.network.Front, Args: nodeFlags})
	if err != nil {
		return err
	}
	s.onClose(s.cluster.Close)
	if err := s.cluster.Start(); err != nil {
		return err
	}
	return s.insist(ctx, "start the cluster", s.cluster.AwaitReady)
}

// connect creates the harness's clients, and the environment of the other processes.
func (s *soak) connect(ctx context.Context) error {
	files, err := s.cluster.Certificate("operator", certs.RoleOperator, certs.DefaultLife)
	if err != nil {
		return err
	}
	source, err := certs.Open(certs.Files(files))
	if err != nil {
		return err
	}
	s.https = &http.Client{Transport: &http.Transport{TLSClientConfig: source.ClientTLS()}}
	if s.admin, err = client.Dial(s.cluster.Addrs(), client.WithTLS(files), client.WithRetryTimeout(hangTimeout)); err != nil {
		return err
	}
	s.onClose(s.admin.Close)
	// The relay shares the workers' token.
	request := registry.TokenRequest{Name: "app", Role: registry.RoleApp, Outbox: "default", TTLMs: registry.MaxTokenTTLMs}
	token, _, err := s.admin.CreateToken(ctx, request)
	if err != nil {
		return err
	}
	var urls []string
	for _, node := range s.cluster.Nodes() {
		front, err := s.network.FrontFor(faultnet.Clients, node.ID, node.HTTPAddr)
		if err != nil {
			return err
		}
		urls = append(urls, "https://"+front)
	}
	// The caller's own cluster and credentials must not reach the processes.
	s.env = slices.DeleteFunc(os.Environ(), func(entry string) bool { return strings.HasPrefix(entry, "HOLDFAST_") })
	s.env = append(s.env,
		"HOLDFAST_ADDRS="+strings.Join(s.cluster.Addrs(), ","), "HOLDFAST_HTTP="+strings.Join(urls, ","),
		"HOLDFAST_TLS_CA="+files.CA, "NODE_EXTRA_CA_CERTS="+files.CA, "HOLDFAST_TOKEN="+token)
	return nil
}

// startServices starts the archiver, the relay and retention.
func (s *soak) startServices(ctx context.Context) error {
	token, _, err := s.admin.CreateToken(ctx, registry.TokenRequest{Name: "archiver", Role: registry.RoleArchiver, TTLMs: registry.MaxTokenTTLMs})
	if err != nil {
		return err
	}
	s.services = []*process{
		s.newProcess("archiver", []string{s.binary, "archive", "run", "--to", s.databaseURL, "--linger", "1s"}, []string{"HOLDFAST_TOKEN=" + token}),
		s.newProcess("relay", []string{s.binary, "outbox", "run", "--from", s.databaseURL, "--step-grace", "1m"}, nil),
	}
	if err := forEach(s.services, (*process).start); err != nil {
		return err
	}
	return s.insist(ctx, "set up the archive and retention", func(ctx context.Context) error {
		if _, err := s.database.ExecContext(ctx, "SELECT FROM jobs"); err != nil {
			return err
		}
		// The ID of a job that is deleted early cannot hide a second delivery of its outbox row.
		archived := registry.RetentionRule{CompletedArchived: true}
		aged := registry.RetentionRule{Kind: orderKind("go"), CompletedMs: registry.MinRetentionMs}
		whenFull := registry.RetentionRule{Kind: orderKind("python"), WhenFullAfterMs: new(uint64(whenFullAfter.Milliseconds()))}
		return errors.Join(s.admin.SetRetention(ctx, archived), s.admin.SetRetention(ctx, aged), s.admin.SetRetention(ctx, whenFull))
	})
}

func (s *soak) startWorkers(ctx context.Context) error {
	commands, sdkEnv, err := sdkload.BuildSoakWorkers(ctx, s.buildDir())
	if err != nil {
		return err
	}
	harness, err := os.Executable()
	if err != nil {
		return err
	}
	commands["go"] = []string{harness, WorkerCommand}
	newWorker := func(language, name string) *process {
		env := []string{
			"DATABASE_URL=" + s.databaseURL + "&application_name=" + name,
			fmt.Sprint("LEASE_TTL_MS=", leaseTTL.Milliseconds()), fmt.Sprint("PLANT_LEAK=", s.PlantLeak),
		}
		return s.newProcess(name, commands[language], append(env, sdkEnv...))
	}
	for _, language := range languages {
		s.measuredWorkers = append(s.measuredWorkers, newWorker(language, measuredWorker(language)))
		s.otherWorkers = append(s.otherWorkers, newWorker(language, language+"-worker2"))
	}
	workers := slices.Concat(s.measuredWorkers, s.otherWorkers)
	if err := forEach(workers, (*process).start); err != nil {
		return err
	}
	return forEach(workers, func(worker *process) error {
		_, err := worker.measure(ctx) // a worker responds once it has loaded its SDK
		return err
	})
}

func measuredWorker(language string) string { return language + "-worker1" }
