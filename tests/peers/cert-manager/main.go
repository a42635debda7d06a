// Command cert-manager runs one of cert-manager's four programs: controller, webhook, cainjector or startupapicheck.
//
// Upstream's main packages are modules that the Go module proxy does not serve. These call the same libraries, and take the
// flags that the chart passes by default, and those that a local controller needs. Of the issuers, only SelfSigned and CA are linked.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/spf13/pflag"
	apiextensions "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/wait"
	kubernetes "k8s.io/client-go/kubernetes/scheme"
	logsapi "k8s.io/component-base/logs/api/v1"
	apiregistration "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/healthz"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"

	"github.com/cert-manager/cert-manager/internal/webhook"
	certmanager "github.com/cert-manager/cert-manager/pkg/apis/certmanager/v1"
	"github.com/cert-manager/cert-manager/pkg/controller/cainjector"
	"github.com/cert-manager/cert-manager/pkg/logs"
	"github.com/cert-manager/cert-manager/pkg/util"
	"github.com/cert-manager/cert-manager/pkg/util/cmapichecker"
	"github.com/cert-manager/cert-manager/pkg/webhook/options"
)

var programs = map[string]func(context.Context, *pflag.FlagSet) error{
	"controller":      runController,
	"webhook":         runWebhook,
	"cainjector":      runInjector,
	"startupapicheck": runCheck,
}

func main() {
	if len(os.Args) < 2 || programs[os.Args[1]] == nil {
		fmt.Fprintln(os.Stderr, "usage: cert-manager controller|webhook|cainjector|startupapicheck [FLAG...]")
		os.Exit(2)
	}
	logs.InitLogs()
	ctrl.SetLogger(logs.Log)
	ctx := logs.NewContext(ctrl.SetupSignalHandler(), logs.Log)
	if err := programs[os.Args[1]](ctx, pflag.NewFlagSet(os.Args[1], pflag.ExitOnError)); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// parse adds the logging flags, and reads the command line.
func parse(flags *pflag.FlagSet) error {
	logging := logsapi.NewLoggingConfiguration()
	logs.AddFlags(logging, flags)
	if err := flags.Parse(os.Args[2:]); err != nil {
		return err
	}
	return logs.ValidateAndApply(logging)
}

// listeners are a manager's addresses; "0" switches one off.
type listeners struct{ metrics, health string }

var defaultListeners = listeners{metrics: ":9402", health: ":9403"}

// newManager returns a manager that holds a Lease of the name that the chart's Role allows.
func newManager(namespace, lease string, listen listeners) (ctrl.Manager, error) {
	scheme := runtime.NewScheme()
	kinds := runtime.NewSchemeBuilder(kubernetes.AddToScheme, certmanager.AddToScheme, apiextensions.AddToScheme, apiregistration.AddToScheme)
	if err := kinds.AddToScheme(scheme); err != nil {
		return nil, err
	}
	manager, err := ctrl.NewManager(util.RestConfigWithUserAgent(ctrl.GetConfigOrDie(), os.Args[1]), ctrl.Options{
		Scheme:                        scheme,
		LeaderElection:                true,
		LeaderElectionNamespace:       namespace,
		LeaderElectionID:              lease,
		LeaderElectionReleaseOnCancel: true,
		Metrics:                       metrics.Options{BindAddress: listen.metrics},
		HealthProbeBindAddress:        listen.health,
		LivenessEndpointName:          "/livez",
	})
	if err != nil {
		return nil, err
	}
	return manager, manager.AddHealthzCheck("ping", healthz.Ping)
}

func runWebhook(ctx context.Context, flags *pflag.FlagSet) error {
	config, err := options.NewWebhookConfiguration()
	if err != nil {
		return err
	}
	options.AddConfigFlags(flags, config)
	if err := flags.Parse(os.Args[2:]); err != nil {
		return err
	}
	if err := logs.ValidateAndApply(&config.Logging); err != nil {
		return err
	}
	server, err := webhook.NewCertManagerWebhookServer(logs.Log, *config)
	if err != nil {
		return err
	}
	return server.Run(ctx)
}

func runInjector(ctx context.Context, flags *pflag.FlagSet) error {
	namespace := flags.String("leader-election-namespace", "kube-system", "namespace of the Lease")
	if err := parse(flags); err != nil {
		return err
	}
	manager, err := newManager(*namespace, "cert-manager-cainjector-leader-election", defaultListeners)
	if err != nil {
		return err
	}
	err = cainjector.RegisterAllInjectors(ctx, manager, cainjector.SetupOptions{
		EnableCertificatesDataSource: true,
		EnabledReconcilersFor: map[string]bool{
			cainjector.MutatingWebhookConfigurationName:   true,
			cainjector.ValidatingWebhookConfigurationName: true,
			cainjector.APIServiceName:                     true,
			cainjector.CustomResourceDefinitionName:       true,
		},
	})
	if err != nil {
		return err
	}
	return manager.Start(ctx)
}

// runCheck waits until both webhooks act on a dry run.
func runCheck(ctx context.Context, flags *pflag.FlagSet) error {
	timeout := flags.Duration("wait", time.Minute, "how long to wait for the API")
	verbose := flags.BoolP("verbose", "v", false, "print each failed check")
	if err := flags.Parse(os.Args[2:]); err != nil {
		return err
	}
	namespace, err := os.ReadFile("/var/run/secrets/kubernetes.io/serviceaccount/namespace")
	if err != nil {
		return err
	}
	checker, err := cmapichecker.New(ctrl.GetConfigOrDie(), string(namespace))
	if err != nil {
		return err
	}
	return wait.PollUntilContextTimeout(ctx, time.Second, *timeout, true, func(ctx context.Context) (bool, error) {
		err := checker.Check(ctx)
		if err != nil && *verbose {
			fmt.Println("not ready:", err)
		}
		return err == nil, nil
	})
}
