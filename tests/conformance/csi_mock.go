// The cluster of the tests of upstream's CSI mock driver.

package main

import (
	"bytes"
	_ "embed"
	"os"
	"os/exec"
)

// The driver's manifests name /var/lib/kubelet, which only one node of a machine serves.
const csiMockNodes = 1

//go:embed plain-volumes.yaml
var plainVolumes []byte

func (t test) isCSIMock() bool {
	return t.Area == "CSI mock driver"
}

func allowPlainVolumes() error {
	command := exec.Command(inSuite("kubectl"), "create", "--filename=-")
	command.Stdin, command.Stderr = bytes.NewReader(plainVolumes), os.Stderr
	return command.Run()
}
