package main

import (
	"context"
	"fmt"
	"os"
	"time"

	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/errors"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

// One of two candidates leads and writes until there is a file `stop`, while an informer follows; then it hands over.
func failover(ctx context.Context, config *rest.Config, namespace string) {
	client := kubernetes.NewForConfigOrDie(config)
	factory := informers.NewSharedInformerFactoryWithOptions(client, 0, informers.WithNamespace(namespace))
	cached := factory.Core().V1().Secrets().Informer().GetStore()
	factory.Start(ctx.Done())
	factory.WaitForCacheSync(ctx.Done())

	leaders := make(chan string, 2)
	firstTerm, resign := context.WithCancel(ctx)
	go campaign(firstTerm, client, namespace, "first", leaders)
	fmt.Println(<-leaders, "leads")
	go campaign(ctx, client, namespace, "second", leaders)

	secrets, written := client.CoreV1().Secrets(namespace), 0
	await(ctx, func() bool {
		_, absent := os.Stat("stop")
		_, err := secrets.Create(ctx, &core.Secret{ObjectMeta: meta.ObjectMeta{Name: fmt.Sprint("write-", written)}}, meta.CreateOptions{})
		if err != nil && !errors.IsAlreadyExists(err) {
			if status, answered := err.(errors.APIStatus); answered && status.Status().Code < 429 {
				panic(err)
			}
			return false
		}
		written++
		return absent == nil
	})
	fmt.Println("writes lost:", written-len(must(secrets.List(ctx, meta.ListOptions{})).Items))
	await(ctx, func() bool { return len(cached.ListKeys()) == written })
	fmt.Println("the informer has them all; other leaders meanwhile:", len(leaders))

	// A candidate that gives up just as it renews may fail to release its Lease, which then has to expire.
	resign()
	fmt.Println(<-leaders, "leads")
	lease := must(client.CoordinationV1().Leases(namespace).Get(ctx, "lock", meta.GetOptions{})).Spec
	fmt.Println("lease:", *lease.HolderIdentity, *lease.LeaseTransitions)
}

func campaign(ctx context.Context, client kubernetes.Interface, namespace, name string, leaders chan<- string) {
	leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
		Lock: &resourcelock.LeaseLock{
			LeaseMeta:  meta.ObjectMeta{Namespace: namespace, Name: "lock"},
			Client:     client.CoordinationV1(),
			LockConfig: resourcelock.ResourceLockConfig{Identity: name},
		},
		LeaseDuration:   40 * time.Second,
		RenewDeadline:   30 * time.Second,
		RetryPeriod:     500 * time.Millisecond,
		ReleaseOnCancel: true,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) { leaders <- name },
			OnStoppedLeading: func() {
				if ctx.Err() == nil {
					panic(name + " has lost its Lease")
				}
			},
		},
	})
}
