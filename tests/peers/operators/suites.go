//go:build never

// Keeps in go.mod what JobSet's own test suites need.
package operators

import (
	_ "github.com/onsi/ginkgo/v2"
	_ "sigs.k8s.io/jobset/pkg/controllers"
	_ "sigs.k8s.io/jobset/pkg/util/testing"
	_ "sigs.k8s.io/jobset/pkg/webhooks"
	_ "sigs.k8s.io/jobset/test/util"
)
