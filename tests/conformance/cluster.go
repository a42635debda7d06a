// Beside one cluster: its share of the tests, each in a process of its own, which is how each gets a limit and a log.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// For a test that was stopped to remove what it made.
const cleanupLimit = time.Minute

type share struct {
	Tests   []test
	Results results
	Limit   time.Duration
	Workers int
	// The sum of `Burns` that may run at a time.
	Millicores int
	// What its results were measured on.
	Binary string
}

func runShare(ctx context.Context) error {
	var share share
	if err := json.NewDecoder(os.Stdin).Decode(&share); err != nil {
		return err
	}
	lab := filepath.Dir(os.Getenv("KUBECONFIG"))
	fmt.Println("conformance: a cluster is up; its logs are in", lab)
	if err := serveImages(lab); err != nil {
		return fmt.Errorf("the registry: %w", err)
	}
	if share.Tests[0].isCSIMock() {
		if err := allowPlainVolumes(); err != nil {
			return fmt.Errorf("plain-volumes.yaml: %w", err)
		}
	}
	if share.Tests[0].Burns > 0 {
		return withinMillicores(ctx, share.Tests, share.Millicores, func(test test) error { return share.run(ctx, test) })
	}
	return errors.Join(share.runEach(ctx, false, share.Workers), share.runEach(ctx, true, 1))
}

func (s share) runEach(ctx context.Context, serial bool, workers int) error {
	turns, failures := make(chan struct{}, workers), make([]error, len(s.Tests))
	var running sync.WaitGroup
	for index, test := range s.Tests {
		switch {
		case test.isSerial() != serial || ctx.Err() != nil:
		case test.Waits > 0 && !serial:
			// It would keep a worker idle.
			running.Go(func() { failures[index] = s.run(ctx, test) })
		default:
			turns <- struct{}{}
			running.Go(func() {
				failures[index] = s.run(ctx, test)
				<-turns
			})
		}
	}
	running.Wait()
	return errors.Join(failures...)
}

// withinMillicores always starts the first test that fits beside the running ones, so that a large test holds up no small ones.
func withinMillicores(ctx context.Context, tests []test, millicores int, run func(test) error) error {
	type ending struct {
		freed   int
		failure error
	}
	burns := func(test test) int {
		if test.isSerial() {
			return millicores
		}
		return min(test.Burns, millicores)
	}
	waiting, free, endings := slices.Clone(tests), millicores, make(chan ending)
	var failures error
	for {
		next := slices.IndexFunc(waiting, func(test test) bool { return burns(test) <= free })
		switch {
		case next >= 0 && ctx.Err() == nil:
			test := waiting[next]
			waiting, free = slices.Delete(waiting, next, next+1), free-burns(test)
			go func() { endings <- ending{burns(test), run(test)} }()
		case free < millicores:
			ended := <-endings
			free, failures = free+ended.freed, errors.Join(failures, ended.failure)
		default:
			return failures
		}
	}
}

func (s share) run(ctx context.Context, test test) error {
	log, err := os.Create(s.Results.path(test, ".log"))
	if err != nil {
		return err
	}
	defer log.Close()
	limit := s.Limit + test.Waits
	bounded, cancel := context.WithTimeout(ctx, limit+2*cleanupLimit)
	defer cancel()
	// One test copies this file into a pod, where a link is of no use.
	kubectl, err := filepath.EvalSymlinks(inSuite("kubectl"))
	if err != nil {
		return err
	}
	command := exec.CommandContext(bounded, inSuite("e2e.test"), "--provider=skeleton", "--kubectl-path="+kubectl,
		"--ginkgo.focus="+test.focus(), "--ginkgo.timeout="+limit.String(), "--ginkgo.grace-period="+cleanupLimit.String(),
		"--ginkgo.v", "--ginkgo.no-color", "--ginkgo.silence-skips", "--disable-log-dump")
	// A third of the suite's start is spent collecting garbage. Tests that define short names need a discovery cache of their own.
	cache := os.Getenv("KUBECONFIG") + ".cache/" + digest([]byte(test.Name))
	command.Env = append(os.Environ(), "GOGC=400", "KUBECACHEDIR="+cache)
	// kubectl uses no proxy for the balancer's loopback address, so this test gets a member's.
	if strings.Contains(test.Name, "through an HTTP proxy") {
		command.Env = append(command.Env, "KUBECONFIG="+os.Getenv("KUBECONFIG")+"-a")
	}
	command.Stdout, command.Stderr = log, log
	begun := time.Now()
	ending := command.Run()
	if ctx.Err() != nil {
		return nil
	}
	output, err := os.ReadFile(log.Name())
	if err != nil {
		return err
	}
	outcome, seconds := judge(string(output), ending, limit), time.Since(begun).Seconds()
	outcome.Binary = s.Binary
	if outcome.Passed {
		fmt.Printf("    ok %4.0f s  %s\n", seconds, test.Name)
	} else {
		fmt.Printf("FAILED %4.0f s  %s\n\t%s\n\t%s\n", seconds, test.Name, outcome.Reason, log.Name())
	}
	return s.Results.write(test, outcome)
}
