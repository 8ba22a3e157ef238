//go:build unix

package main

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
)

// identity says which resources belong to a run. Each has the random Name in its own name, or in its tag kai-prove.
type identity struct {
	Name    string `json:"name"`
	Account string `json:"account"`
	Region  string `json:"region"`
	Image   string `json:"image"`
}

// variables is Terraform's input and the record of a run. Its file exists for as long as any resource may.
type variables struct {
	Run     identity          `json:"run"`
	Secrets map[string]string `json:"secrets"`
}

// run is one use of an AWS account.
type run struct {
	identity
	*progress
	dir string
}

var runName = regexp.MustCompile(`^kai-prove-[0-9a-f]{12}$`)

func newRunName() string { return fmt.Sprintf("kai-prove-%x", random(6)) }

func random(size int) []byte {
	b := make([]byte, size)
	_, _ = rand.Read(b) // never fails
	return b
}

func (r *run) work() string    { return filepath.Join(r.dir, "unfinished") }
func (r *run) root() string    { return filepath.Join(r.work(), "prove") }
func (r *run) record() string  { return filepath.Join(r.root(), "terraform.tfvars.json") }
func (r *run) logPath() string { return filepath.Join(r.dir, r.Name+".log") }

// lock creates a directory and locks it until the returned file is closed.
func lock(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	f, err := os.Create(filepath.Join(dir, "lock"))
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("cannot lock %s: %w", dir, err)
	}
	return f, nil
}

// openLog opens the log for the rest of the process's life.
func (r *run) openLog() error {
	f, err := os.OpenFile(r.logPath(), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.log = f
	return nil
}

func newSecrets() map[string]string {
	secrets := map[string]string{}
	for _, name := range []string{"KAI_CLUSTER_SECRET", "KAI_ADMIN_TOKEN", "KAI_ADMIN_READ_TOKEN"} {
		secrets[name] = base64.StdEncoding.EncodeToString(random(32))
	}
	return secrets
}

func (r *run) save() error {
	f, err := os.OpenFile(r.record(), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(f).Encode(variables{r.identity, newSecrets()}), f.Sync(), f.Close())
}

// load reads the record of an unfinished run, and reports whether there is one.
func (r *run) load() (bool, error) {
	data, err := os.ReadFile(r.record())
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	// A shorter name or a wildcard would match the resources of others.
	var v variables
	if json.Unmarshal(data, &v) != nil || !runName.MatchString(v.Run.Name) {
		return false, fmt.Errorf("%s is damaged: delete the run's resources, which have the tag kai-prove, and then %s",
			r.record(), r.work())
	}
	r.identity = v.Run
	return true, r.openLog()
}
