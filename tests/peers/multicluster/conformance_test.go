// Package multicluster runs the conformance suite of the Multi-Cluster Services API. The script
// tests/federation/peers/mcs-conformance.txt provides its clusters.
package multicluster

import (
	"testing"

	"sigs.k8s.io/mcs-api/conformance"
)

func TestConformance(t *testing.T) {
	conformance.TestConformance(t)
}
