package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"
	"sigs.k8s.io/controller-runtime/pkg/manager"

	"github.com/cert-manager/cert-manager/pkg/controller"

	// Each registers a controller or an issuer.
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/approver"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/ca"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/selfsigned"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/issuing"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/keymanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/readiness"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/requestmanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/revisionmanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/trigger"
	_ "github.com/cert-manager/cert-manager/pkg/controller/clusterissuers"
	_ "github.com/cert-manager/cert-manager/pkg/controller/issuers"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/ca"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/selfsigned"
)

const workers = 5

func runController(ctx context.Context, flags *pflag.FlagSet) error {
	var options controller.ContextOptions
	options.CertificateRequestMinimumBackoffDuration = time.Hour
	options.CertificateRequestMaximumBackoffDuration = 32 * time.Hour
	flags.StringVar(&options.ClusterResourceNamespace, "cluster-resource-namespace", "kube-system", "namespace of ClusterIssuers' Secrets")
	flags.StringVar(&options.HTTP01SolverImage, "acme-http01-solver-image", "", "image of ACME's solver")
	flags.IntVar(&options.MaxConcurrentChallenges, "max-concurrent-challenges", 60, "ACME challenges at once")
	flags.StringVar(&options.Kubeconfig, "kubeconfig", "", "outside a pod, the same file as $KUBECONFIG")
	listen := defaultListeners
	flags.StringVar(&listen.metrics, "metrics-listen-address", listen.metrics, "address of the metrics")
	flags.StringVar(&listen.health, "internal-healthz-listen-address", listen.health, "address of the liveness probe")
	namespace := flags.String("leader-election-namespace", "kube-system", "namespace of the Lease")
	if err := parse(flags); err != nil {
		return err
	}
	elected, err := newManager(*namespace, "cert-manager-controller", listen)
	if err != nil {
		return err
	}
	if err := elected.Add(manager.RunnableFunc(func(ctx context.Context) error { return lead(ctx, options) })); err != nil {
		return err
	}
	return elected.Start(ctx)
}

// lead runs every registered controller.
func lead(ctx context.Context, options controller.ContextOptions) error {
	group, ctx := errgroup.WithContext(ctx)
	factory, err := controller.NewContextFactory(ctx, options)
	if err != nil {
		return err
	}
	shared, err := factory.Build()
	if err != nil {
		return err
	}
	for name, construct := range controller.Known() {
		one, err := construct(factory)
		if err != nil {
			return fmt.Errorf("controller %s: %w", name, err)
		}
		group.Go(func() error { return one.Run(workers, ctx) })
	}
	shared.SharedInformerFactory.Start(ctx.Done())
	shared.KubeSharedInformerFactory.Start(ctx.Done())
	return group.Wait()
}
