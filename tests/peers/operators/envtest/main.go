// An operator as kubebuilder lays it out, tried by controller-runtime's envtest on the cluster of $KUBECONFIG: it prints
// what it sees. The argument is the file with its definition and its webhooks.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
	"sigs.k8s.io/controller-runtime/pkg/log/zap"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
	"sigs.k8s.io/controller-runtime/pkg/webhook"
)

const finalizer = "web.test/page"

var ctx = context.Background()

func main() {
	ctrl.SetLogger(zap.New())
	register(scheme.Scheme)
	environment := envtest.Environment{
		UseExistingCluster:    new(true),
		CRDInstallOptions:     envtest.CRDInstallOptions{Paths: os.Args[1:], CleanUpAfterUse: true},
		WebhookInstallOptions: envtest.WebhookInstallOptions{Paths: os.Args[1:]},
	}
	config := must(environment.Start())
	operate(rest.CopyConfig(config), environment.WebhookInstallOptions)
	config.WarningHandler = rest.NewWarningWriter(os.Stdout, rest.WarningWriterOptions{})
	use(must(client.New(config, client.Options{})))
	check(environment.Stop())
}

func operate(config *rest.Config, hooks envtest.WebhookInstallOptions) {
	server := webhook.NewServer(webhook.Options{Host: hooks.LocalServingHost, Port: hooks.LocalServingPort, CertDir: hooks.LocalServingCertDir})
	manager := must(ctrl.NewManager(config, ctrl.Options{
		WebhookServer: server, Metrics: metrics.Options{BindAddress: "0"},
		LeaderElection: true, LeaderElectionID: "sites", LeaderElectionNamespace: "default",
	}))
	check(ctrl.NewWebhookManagedBy(manager, &Site{}).WithDefaulter(guard{}).WithValidator(guard{}).Complete())
	reconciler := reconcile.AsReconciler(manager.GetClient(), keeper{manager.GetClient()})
	check(ctrl.NewControllerManagedBy(manager).For(&Site{}).Owns(&corev1.ConfigMap{}).Complete(reconciler))
	go func() { check(manager.Start(ctx)) }()
	await("webhooks listen", func() bool { return server.StartedChecker()(nil) == nil })
}

// It keeps a ConfigMap for each site.
type keeper struct{ client.Client }

func (api keeper) Reconcile(ctx context.Context, site *Site) (done ctrl.Result, err error) {
	page := &corev1.ConfigMap{ObjectMeta: named(site.Name)}
	if site.DeletionTimestamp != nil {
		if err = client.IgnoreNotFound(api.Delete(ctx, page)); err != nil {
			return done, err
		}
		controllerutil.RemoveFinalizer(site, finalizer)
		return done, api.Update(ctx, site)
	}
	if controllerutil.AddFinalizer(site, finalizer) {
		return done, api.Update(ctx, site)
	}
	_, err = controllerutil.CreateOrUpdate(ctx, api, page, func() error {
		page.Data = map[string]string{site.Host: site.Port}
		return ctrl.SetControllerReference(site, page, api.Scheme())
	})
	if err != nil {
		return done, err
	}
	site.Status.Observed = site.Generation
	return done, api.Status().Update(ctx, site)
}

func use(api client.Client) {
	local := func() error {
		return api.Create(ctx, &OldSite{ObjectMeta: named("local"), Address: "localhost"}, client.DryRunAll)
	}
	await("webhooks are called", func() bool { return apierrors.IsForbidden(local()) })
	fmt.Println(local())

	old, site, page := &OldSite{ObjectMeta: named("shop"), Address: "shop.test"}, &Site{}, &corev1.ConfigMap{}
	check(api.Create(ctx, old))
	key := client.ObjectKeyFromObject(old)
	show := func() {
		await("reconciled", func() bool { return api.Get(ctx, key, site) == nil && site.Status.Observed == site.Generation })
		check(api.Get(ctx, key, old))
		check(api.Get(ctx, key, page))
		fmt.Println("generation", site.Generation, "v1", old.Address, "v2", site.Host, site.Port, site.Finalizers, page.Data)
	}
	show()
	fmt.Println(api.Delete(ctx, old))
	fmt.Println(api.Patch(ctx, site, client.RawPatch(types.MergePatchType, []byte(`{"host": "other.test"}`))))

	moved := client.RawPatch(types.ApplyPatchType, []byte(`{apiVersion: web.test/v2, kind: Site, metadata: {name: shop}, port: "443"}`))
	fmt.Println(api.Patch(ctx, site, moved, client.FieldOwner("mover")))
	check(api.Patch(ctx, site, moved, client.FieldOwner("mover"), client.ForceOwnership))
	show()

	check(api.Delete(ctx, page))
	await("the page is made again", func() bool { return api.Get(ctx, key, page) == nil })
	check(api.DeleteAllOf(ctx, &OldSite{}, client.InNamespace("default")))
	await("both are gone", func() bool {
		return apierrors.IsNotFound(api.Get(ctx, key, site)) && apierrors.IsNotFound(api.Get(ctx, key, page))
	})
}

func named(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "default", Name: name}
}

func await(what string, holds func() bool) {
	poll := func(context.Context) (bool, error) { return holds(), nil }
	if err := wait.PollUntilContextTimeout(ctx, 20*time.Millisecond, time.Minute, true, poll); err != nil {
		log.Fatalf("%s: %v", what, err)
	}
	fmt.Println(what)
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
