//go:build unix && slow

package cli

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

// manifest is what the rehearsal needs of an object in deploy/kubernetes.yaml.
type manifest struct {
	Kind string
	Spec struct {
		Replicas            int
		PodManagementPolicy string `yaml:"podManagementPolicy"`
		Template            podTemplate
		JobTemplate         struct {
			Spec struct {
				Template        podTemplate
				DeadlineSeconds int `yaml:"activeDeadlineSeconds"`
			}
		} `yaml:"jobTemplate"`
	}
}

type httpProbe struct {
	HTTPGet struct{ Path, Scheme string } `yaml:"httpGet"`
}

type podTemplate struct {
	Spec struct {
		GraceSeconds int `yaml:"terminationGracePeriodSeconds"`
		Containers   []struct {
			Args []string
			Env  []struct {
				Name, Value string
				ValueFrom   struct {
					FieldRef struct {
						FieldPath string `yaml:"fieldPath"`
					} `yaml:"fieldRef"`
				} `yaml:"valueFrom"`
			}
			StartupProbe   httpProbe `yaml:"startupProbe"`
			ReadinessProbe httpProbe `yaml:"readinessProbe"`
		}
	}
}

// pods runs what Kubernetes would run, as processes on this machine: the same
// arguments, variables and signals. Ports, folders and the names of hosts differ.
type pods struct {
	t        *testing.T
	dir      string
	template podTemplate
	running  []*exec.Cmd
	ports    []int
	removed  map[int]bool
}

// command is the container of a pod.
func (p *pods) command(template podTemplate, name string, port int) *exec.Cmd {
	container := template.Spec.Containers[0]
	places := []string{"=:7400", fmt.Sprint("=127.0.0.1:", port), "=:8400", fmt.Sprint("=127.0.0.1:", port+1),
		"=/data", "=" + filepath.Join(p.dir, name), "=/certs", "=" + filepath.Join(p.dir, "certs")}
	for i, port := range p.ports {
		places = append(places, fmt.Sprintf("holdfast-%d.holdfast:7400", i), fmt.Sprint("127.0.0.1:", port))
	}
	here := strings.NewReplacer(places...)
	command := exec.Command(binary)
	for _, arg := range container.Args {
		command.Args = append(command.Args, here.Replace(strings.Replace(arg, "/backup", p.dir, 1)))
	}
	for _, variable := range container.Env {
		value := variable.Value
		if variable.ValueFrom.FieldRef.FieldPath == "metadata.name" {
			value = name
		}
		command.Env = append(command.Env, here.Replace(variable.Name+"="+strings.ReplaceAll(value, "$(HOLDFAST_ID)", name)))
	}
	return command
}

func (p *pods) start(i int) {
	p.t.Helper()
	name := fmt.Sprint("holdfast-", i)
	command := p.command(p.template, name, p.ports[i])
	log, err := os.OpenFile(filepath.Join(p.dir, name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err == nil {
		defer log.Close()
		command.Stderr = log
		err = errors.Join(os.MkdirAll(filepath.Join(p.dir, name), 0o700), localcluster.Spawn(command))
	}
	if err != nil {
		p.t.Fatal(err)
	}
	p.running[i] = command
}

// stop ends a pod as the kubelet does, and fails if that would have to kill it. A
// pod whose node was removed from the cluster may have ended by itself.
func (p *pods) stop(i int) {
	p.t.Helper()
	command := p.running[i]
	if command == nil {
		return
	}
	p.running[i] = nil
	grace := time.AfterFunc(time.Duration(p.template.Spec.GraceSeconds)*time.Second, func() { command.Process.Kill() })
	defer grace.Stop()
	_ = command.Process.Signal(syscall.SIGTERM)
	if err := command.Wait(); err != nil && !(p.removed[i] && command.ProcessState.ExitCode() == cmdline.ExitRemoved) {
		p.t.Errorf("holdfast-%d: %v", i, err)
	}
}

func (p *pods) awaitStarted(i int) {
	p.t.Helper()
	p.await(i, p.template.Spec.Containers[0].StartupProbe)
}

func (p *pods) awaitReady(i int) {
	p.t.Helper()
	p.await(i, p.template.Spec.Containers[0].ReadinessProbe)
}

func (p *pods) await(i int, until httpProbe) {
	p.t.Helper()
	probe := until.HTTPGet
	url := fmt.Sprintf("%s://127.0.0.1:%d%s", strings.ToLower(cmp.Or(probe.Scheme, "http")), p.ports[i]+1, probe.Path)
	kubelet := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}}
	nodetest.Eventually(p.t, fmt.Sprintf("holdfast-%d passes %s", i, probe.Path), func() error {
		answer, err := kubelet.Get(url)
		if err != nil {
			return err
		}
		defer answer.Body.Close()
		if text, _ := io.ReadAll(answer.Body); answer.StatusCode != http.StatusOK {
			return errors.New(string(text))
		}
		return nil
	})
}

// TestKubernetes_StartUpgradeAndScale does with processes what the
// controllers of a StatefulSet and a CronJob do with pods. Then a volume is lost, and
// the cluster moves to new pods as docs/operations/membership.md says. In the end all volumes are.
func TestKubernetes_StartUpgradeAndScale(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	text, err := os.ReadFile("../../../deploy/kubernetes.yaml")
	if err != nil {
		t.Fatal(err)
	}
	objects := map[string]manifest{}
	for documents := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var object manifest
		if err := documents.Decode(&object); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		objects[object.Kind] = object
	}
	set, backup := objects["StatefulSet"].Spec, objects["CronJob"].Spec.JobTemplate.Spec.Template
	if set.PodManagementPolicy != "Parallel" {
		t.Fatal("the first nodes have to meet before one is ready, so that they must start at once")
	}
	if seconds := objects["CronJob"].Spec.JobTemplate.Spec.DeadlineSeconds; seconds == 0 || seconds >= 3600 {
		t.Errorf("with a deadline of %d s, a stuck backup blocks that of the next hour", seconds)
	}
	const scaled = 6
	p := &pods{t: t, dir: t.TempDir(), template: set.Template, running: make([]*exec.Cmd, scaled), removed: make(map[int]bool)}
	port, err := localcluster.FreePorts(1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11)
	if err != nil {
		t.Fatal(err)
	}
	var nodes []string
	for i := range scaled {
		p.ports = append(p.ports, port+2*i)
		nodes = append(nodes, fmt.Sprintf("holdfast-%d=127.0.0.1", i))
	}
	certificates := exec.Command(binary, "cert", "init", "--dir", filepath.Join(p.dir, "certs"), "--nodes", strings.Join(nodes, ","))
	if output, err := certificates.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	t.Cleanup(func() {
		for i := range p.running {
			p.stop(i)
			if log, _ := os.ReadFile(filepath.Join(p.dir, fmt.Sprintf("holdfast-%d.log", i))); t.Failed() {
				t.Logf("log of holdfast-%d:\n%s", i, log)
			}
		}
	})

	for i := range set.Replicas {
		p.start(i)
	}
	for i := range set.Replicas {
		p.awaitReady(i)
	}

	// A rolling update begins with the last one.
	for i := set.Replicas - 1; i >= 0; i-- {
		p.stop(i)
		p.start(i)
		p.awaitReady(i)
	}

	if output, err := p.command(backup, "", 0).CombinedOutput(); err != nil {
		t.Errorf("the backup: %v: %s", err, output)
	}
	if files, _ := filepath.Glob(filepath.Join(p.dir, "holdfast-*.hfs")); len(files) != 1 {
		t.Errorf("the backups are %v", files)
	}

	var addrs []string
	for _, port := range p.ports {
		addrs = append(addrs, fmt.Sprint("127.0.0.1:", port))
	}
	file := func(name string) string { return filepath.Join(p.dir, "certs", name) }
	operator, err := client.Dial(addrs, client.WithTLS(client.TLSFiles{CA: file("ca.pem"), Cert: file("operator.pem"), Key: file("operator-key.pem")}))
	if err != nil {
		t.Fatal(err)
	}
	defer operator.Close()
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	remove := func(i int) {
		t.Helper()
		p.removed[i] = true
		if err := operator.RemoveMember(ctx, fmt.Sprint("holdfast-", i), false); err != nil {
			t.Fatal(err)
		}
	}
	p.stop(1)
	if err := os.RemoveAll(filepath.Join(p.dir, "holdfast-1")); err != nil {
		t.Fatal(err)
	}
	p.start(1)
	remove(1)
	for i := set.Replicas; i < scaled; i++ {
		p.start(i)
		p.awaitStarted(i)
		if err := operator.AddMember(ctx, fmt.Sprint("holdfast-", i), addrs[i], false); err != nil {
			t.Fatal(err)
		}
		p.awaitReady(i)
	}
	remove(0)
	remove(2)
	for i := range scaled {
		if i < set.Replicas {
			p.stop(i)
		} else {
			p.awaitReady(i)
		}
	}

	var recovery podTemplate
	if text, err = os.ReadFile("../../../deploy/kubernetes-recover.yaml"); err == nil {
		_, pod, _ := strings.Cut(string(text), "\n---\n")
		err = yaml.Unmarshal([]byte(pod), &recovery)
	}
	for i := range scaled {
		p.stop(i)
		err = errors.Join(err, os.RemoveAll(filepath.Join(p.dir, fmt.Sprint("holdfast-", i))))
	}
	if err != nil {
		t.Fatal(err)
	}
	if output, err := p.command(recovery, "holdfast-0", p.ports[0]).CombinedOutput(); err != nil {
		t.Fatalf("recover: %v: %s", err, output)
	}
	p.removed[0] = false
	p.start(0)
	p.awaitReady(0)
}
