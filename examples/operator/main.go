// Command database-operator is a small operator on controller-runtime, with six bugs that can be switched on.
// None of them shows in a run without faults. docs/testing/test-your-operator.md finds them.
package main

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"

	core "k8s.io/api/core/v1"
	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
)

const (
	// Intermediate states: the operator stops between two writes.
	halfCreated   = "half-created"
	doubledSecret = "doubled-secret"
	// Stale states: the operator's cache shows the past.
	staleScaleDown = "stale-scale-down"
	staleFinalizer = "stale-finalizer"
	// Unobserved states: the operator misses an event.
	missedScaleDown = "missed-scale-down"
	missedDrain     = "missed-drain"
)

var knownBugs = []string{halfCreated, doubledSecret, staleScaleDown, staleFinalizer, missedScaleDown, missedDrain}

func main() {
	bugs := flag.String("bugs", os.Getenv("BUGS"), "all, or some of "+strings.Join(knownBugs, ","))
	flag.Parse()

	if err := run(*bugs); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func parseBugs(list string) (map[string]bool, error) {
	names := strings.Fields(strings.ReplaceAll(list, ",", " "))
	if list == "all" {
		names = knownBugs
	}

	bugs := map[string]bool{}
	for _, name := range names {
		if !slices.Contains(knownBugs, name) {
			return nil, fmt.Errorf("unknown bug %q; use all, or some of %s", name, strings.Join(knownBugs, ","))
		}
		bugs[name] = true
	}
	return bugs, nil
}

func run(bugList string) error {
	bugs, err := parseBugs(bugList)
	if err != nil {
		return err
	}

	ctrl.SetLogger(klog.Background())
	manager, err := ctrl.NewManager(ctrl.GetConfigOrDie(), ctrl.Options{
		Metrics:                 metrics.Options{BindAddress: "0"},
		LeaderElection:          true,
		LeaderElectionID:        "database-operator",
		LeaderElectionNamespace: "default",
	})
	if err != nil {
		return err
	}

	err = ctrl.NewControllerManagedBy(manager).
		For(newDatabase()).
		Owns(&core.ConfigMap{}).
		Owns(&core.PersistentVolumeClaim{}).
		Owns(&core.Secret{}).
		Owns(&core.Service{}).
		Complete(&reconciler{Client: manager.GetClient(), cache: manager.GetCache(), live: manager.GetAPIReader(), bugs: bugs})
	if err != nil {
		return err
	}
	return manager.Start(ctrl.SetupSignalHandler())
}
