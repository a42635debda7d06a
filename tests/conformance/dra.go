// The clusters of the tests of dynamic resource allocation.

package main

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

func (t test) isDRA() bool {
	return t.Area == "dynamic resource allocation"
}

// draEnvironment makes nodes run containerd 2, which has CDI, and serve the kubelet's paths each in a mount namespace of its own.
func draEnvironment() ([]string, error) {
	source := os.Getenv("CONFORMANCE_SOURCE")
	containerd := os.Getenv("CONTAINERD_2")
	if containerd == "" {
		install := exec.Command(filepath.Join(source, "../node/programs"), "containerd")
		install.Stderr = os.Stderr
		folder, err := install.Output()
		if err != nil {
			return nil, fmt.Errorf("containerd 2: %w", err)
		}
		containerd = strings.TrimSpace(string(folder))
	}
	quorate, err := filepath.Abs(cmp.Or(os.Getenv("QUORATE_BIN"), filepath.Join(*built, "quorate")))
	return append(os.Environ(),
		"PATH="+containerd+":"+os.Getenv("PATH"), "OWN_PATHS_OF="+quorate, "QUORATE_BIN="+filepath.Join(source, "own-paths")), err
}
