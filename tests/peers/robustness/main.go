// Command robustness runs the traffic and the model of etcd's robustness tests for `quorate-chaos robustness`.
//
//	robustness record DIR SEED NETNS...    send traffic to the member in each network namespace, until SIGTERM
//	robustness validate DIR [ETCD-DATA...] validate that history, and write DIR/verdict.json
//
// The persisted requests come from the WALs in etcd's data directories, or else from DIR/persisted.json.
package main

import (
	"errors"
	"fmt"
	"os"
	"strconv"

	"go.uber.org/zap"
)

// The folder below DIR that holds what the clients recorded.
const historyFolder = "history"

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "robustness:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	logger, err := zap.NewDevelopment(zap.AddStacktrace(zap.PanicLevel))
	if err != nil {
		return err
	}

	switch {
	case len(args) >= 4 && args[0] == "record":
		seed, err := strconv.ParseUint(args[2], 10, 64)
		if err != nil {
			return fmt.Errorf("SEED: %w", err)
		}
		return record(logger, args[1], seed, args[3:])
	case len(args) >= 2 && args[0] == "validate":
		return writeVerdict(logger, args[1], args[2:])
	default:
		return errors.New("usage: record DIR SEED NETNS... | validate DIR [ETCD-DATA...]")
	}
}
