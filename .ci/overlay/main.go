// Command overlay writes the build overlay of the simulators, for go test -overlay. The overlay makes the Go runtime
// deterministic (runtime.go), and adds the mutants of all *.mutants files to the product's source (mutants.go).
// It prints the path of the overlay. .dev/simtest runs it.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
)

func main() {
	root := flag.String("root", "", "the absolute path of the repository")
	stock := flag.Bool("stock", false, "leave the runtime unchanged")
	check := flag.Bool("check", false, "only check that each mutant applies and has a test")
	replays := flag.Bool("replays", false, "only check that the runtime's edits fit the installed Go release")
	flag.Parse()
	log.SetFlags(0)
	if *replays {
		if _, err := replayingLibrary(false); err != nil {
			log.Fatalf("Seeds cannot replay: %v.", err)
		}
		return
	}
	if err := run(*root, *stock, *check); err != nil {
		log.Fatal(err)
	}
}

func run(root string, stock, check bool) error {
	edits, err := readEdits(root)
	if err != nil {
		return err
	}
	files, err := mutate(root, edits)
	if check {
		fmt.Printf("%d mutants in %d edits\n", len(names(edits)), len(edits))
		return errors.Join(err, checkTested(root, edits))
	}
	if err != nil {
		return err
	}
	dir := filepath.Join(root, "bin", "overlay", "stock")
	if library, err := replayingLibrary(stock); err != nil {
		log.Printf("The simulators run on the stock runtime, where a seed does not replay: %v.", err)
	} else {
		maps.Copy(files, library)
		files[filepath.Join(root, "node/internal/test/simtest/replay_hook.go")] = replayHook
		dir = filepath.Join(root, "bin", "overlay", "replay")
	}
	path, err := write(dir, files)
	fmt.Println(path)
	return err
}

// replayingLibrary returns the edited files of the installed standard library.
func replayingLibrary(stock bool) (map[string]string, error) {
	if stock {
		return nil, errors.New("the stock runtime was asked for")
	}
	out, err := exec.Command("go", "env", "-json", "GOROOT", "GOVERSION", "GOMODCACHE").Output()
	if err != nil {
		return nil, fmt.Errorf("go env: %w", err)
	}
	var installed toolchain
	if err := json.Unmarshal(out, &installed); err != nil {
		return nil, fmt.Errorf("go env: %w", err)
	}
	return editRuntime(installed)
}

// write stores the replacements of files below dir, and returns the path of the overlay that lists them.
func write(dir string, files map[string]string) (string, error) {
	replace := map[string]string{}
	for path, text := range files {
		replace[path] = filepath.Join(dir, path+".txt") // the suffix hides the copy from go vet ./...
		if err := replaceFile(replace[path], []byte(text)); err != nil {
			return "", err
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, replaceFile(path, overlay)
}

// replaceFile writes a file atomically, because another build may be reading it.
func replaceFile(path string, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	temporary := fmt.Sprintf("%s.%d", path, os.Getpid())
	if err := os.WriteFile(temporary, data, 0o644); err != nil {
		return err
	}
	return os.Rename(temporary, path)
}
