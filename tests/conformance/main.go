// Runs a list of upstream's e2e tests on clusters of Quorate and tells what came of them.
//
// Flow: the suite's own list (catalog.go) → a share of it for each cluster → this program again, beside that cluster
// (cluster.go), with the images (registry.go) → a process and a result for each test (result.go) → the report (report.go).
package main

import (
	"bytes"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/semaphore"
)

// The word by which this program is started beside a cluster.
const besideCluster = "beside-cluster"

// The tests of burns.tsv request several times the CPU that they use, and each node offers that of the whole machine.
const burningNodes = 6

//go:embed isolate
var isolate string

var (
	built       = flag.String("built", "target/release", "the folder of quorate and quorate-cluster; QUORATE_BIN names another quorate")
	listName    = flag.String("list", "conformance", "conformance, or e2e for the tests of e2e.tsv")
	label       = flag.String("label", "", "words about the binary for the report, such as its build profile")
	millicores  = flag.Int("millicores", 700*runtime.NumCPU(), "the CPU that the tests of burns.tsv may keep busy together")
	focus       = flag.String("focus", "", "run the tests whose names match this pattern")
	skip        = flag.String("skip", "^$", "but not those that match this one")
	resume      = flag.Bool("resume", false, "leave out what has passed already")
	resultsDir  = flag.String("results", "", "the folder of results and logs (default: one for each quorate binary, in the cache)")
	document    = flag.String("document", "", "write the report over all results in that folder to this file")
	limit       = flag.Duration("limit", 3*time.Minute, "for each test, beyond what waits.tsv gives it")
	workers     = flag.Int("workers", 12, "tests at a time, of those that can share a cluster")
	spare       = flag.Int("serial-clusters", 2, "further clusters for tests that need one to themselves; with 0 these come last")
	members     = flag.Int("members", 3, "of each cluster")
	memberFlags = flag.String("member-flags", "", "further flags of quorate server")
)

func main() {
	flag.Parse()
	// A terminal sends its signals to every process of the run; each waits for those that it has started.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	run := runAll
	if flag.Arg(0) == besideCluster {
		run = runShare
	}
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "conformance:", err)
		os.Exit(1)
	}
}

// inSuite is the path of something that `build` has made: `run` puts this program there, too.
func inSuite(name string) string {
	return filepath.Join(filepath.Dir(os.Args[0]), name)
}

func runAll(ctx context.Context) error {
	if flag.NArg() > 0 || *workers < 1 || *millicores < 1 || *spare < 0 {
		return errors.New("takes flags only, at least one worker and millicore, and no negative number of clusters: see -help")
	}
	list, exists := lists[*listName]
	if !exists {
		return fmt.Errorf("unknown list %q: use conformance or e2e", *listName)
	}
	all, err := listTests(list)
	if err != nil {
		return err
	}
	binary, err := nameBinary(*built)
	if err != nil {
		return err
	}
	kept, err := openResults(*resultsDir, binary)
	if err != nil {
		return err
	}
	chosen, err := choose(all, kept)
	if err != nil {
		return err
	}
	fmt.Printf("conformance: %d tests; their logs are in %s\n", len(chosen), kept)
	failure := inTurns(ctx, divide(chosen, *spare), *spare+1, func(tests []test) error {
		share, nodes := share{tests, kept, *limit, *workers, *millicores, strings.TrimSpace(binary + " " + *label)}, list.nodes
		if tests[0].Burns > 0 {
			nodes = burningNodes
		} else if tests[0].isCSIMock() {
			nodes = csiMockNodes
		}
		return startCluster(share, nodes)
	})
	return errors.Join(failure, ctx.Err(), conclude(list, all, chosen, kept))
}

// inTurns runs the shares in their order, at most `together` at a time. One that burns CPU has the machine to itself.
// Only one at a time runs tests in parallel: its workers already fill the CPU, and more would make tests time out.
func inTurns(ctx context.Context, shares [][]test, together int, run func([]test) error) error {
	turns, failures := semaphore.NewWeighted(int64(together)), make([]error, len(shares))
	parallelTurn := semaphore.NewWeighted(1)
	var running sync.WaitGroup
	for index, tests := range shares {
		weight, parallelWeight := int64(1), int64(0)
		if tests[0].Burns > 0 {
			weight = int64(together)
		}
		if slices.ContainsFunc(tests, func(test test) bool { return !test.isSerial() }) {
			parallelWeight = 1
		}
		if parallelTurn.Acquire(ctx, parallelWeight) != nil || turns.Acquire(ctx, weight) != nil {
			break
		}
		running.Go(func() {
			failures[index] = run(tests)
			turns.Release(weight)
			parallelTurn.Release(parallelWeight)
		})
	}
	running.Wait()
	return errors.Join(failures...)
}

// choose picks what is to run, and forgets its former results.
func choose(all []test, kept results) ([]test, error) {
	wanted, badFocus := regexp.Compile(*focus)
	unwanted, badSkip := regexp.Compile(*skip)
	known, unreadable := kept.read(all)
	if err := errors.Join(badFocus, badSkip, unreadable); err != nil {
		return nil, err
	}
	var chosen []test
	matched := false
	for _, test := range all {
		if !wanted.MatchString(test.Name) || unwanted.MatchString(test.Name) || test.Missing != "" {
			continue
		}
		matched = true
		if *resume && known[test.Name].Passed {
			continue
		}
		if err := kept.forget(test); err != nil {
			return nil, err
		}
		chosen = append(chosen, test)
	}
	if !matched {
		return nil, fmt.Errorf("no test that can be run matches %q: see not-run.tsv, e2e.tsv and %s --list-tests", *focus, inSuite("e2e.test"))
	}
	return chosen, nil
}

func startCluster(share share, nodes int) error {
	told, err := json.Marshal(share)
	if err != nil {
		return err
	}
	command := exec.Command("bash", "-c", isolate, "isolate", filepath.Join(*built, "quorate-cluster"),
		"--members", strconv.Itoa(*members), "--nodes", strconv.Itoa(nodes),
		"--member-flags", "--legacy-apis=false "+*memberFlags,
		"--node-flags", "--runtime-handlers=test-handler=io.containerd.runc.v2")
	if share.Tests[0].isDualStack() {
		command.Args = append(command.Args, "--dual-stack")
	}
	if share.Tests[0].isDRA() {
		if command.Env, err = draEnvironment(); err != nil {
			return err
		}
	}
	command.Args = append(command.Args, "--", os.Args[0], besideCluster)
	command.Stdin, command.Stdout, command.Stderr = bytes.NewReader(told), os.Stdout, os.Stderr
	return command.Run()
}

func conclude(list list, all, chosen []test, kept results) error {
	known, err := kept.read(all)
	if err != nil {
		return err
	}
	if *document != "" {
		if err := os.WriteFile(*document, []byte(report(list, all, known)), 0o644); err != nil {
			return err
		}
	}
	passed := count(chosen, known).passed
	fmt.Printf("conformance: %d of these %d passed; in all: passed %d of %d\n", passed, len(chosen), count(all, known).passed, len(all))
	if passed < len(chosen) {
		return errors.New("not all have passed")
	}
	return nil
}
