package main

import (
	"context"
	"fmt"
	"slices"

	core "k8s.io/api/core/v1"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/metadata/metadatainformer"
	"k8s.io/client-go/rest"
)

// A typed informer and one of metadata for everything that discovery says can be watched.
func informAboutAll(ctx context.Context, config *rest.Config, _ string) {
	_, served, err := discovery.NewDiscoveryClientForConfigOrDie(config).ServerGroupsAndResources()
	check(err)
	watchable := discovery.FilteredBy(discovery.SupportsAllVerbs{Verbs: []string{"list", "watch"}}, served)
	defer tap(config)()
	whole := informers.NewSharedInformerFactory(kubernetes.NewForConfigOrDie(config), 0)
	partial := metadatainformer.NewSharedInformerFactory(metadata.NewForConfigOrDie(config), 0)
	var untyped []string
	for resource := range must(discovery.GroupVersionResources(watchable)) {
		partial.ForResource(resource)
		if _, err := whole.ForResource(resource); err != nil {
			untyped = append(untyped, resource.Resource)
		}
	}
	whole.Start(ctx.Done())
	partial.Start(ctx.Done())
	whole.WaitForCacheSync(ctx.Done())
	partial.WaitForCacheSync(ctx.Done())
	slices.Sort(untyped)
	fmt.Println("by metadata only:", untyped)
	service := must(whole.Core().V1().Services().Lister().Services("default").Get("kubernetes"))
	fmt.Println("the API's address:", service.Spec.ClusterIP)
	fmt.Println("nodes:", partial.ForResource(core.SchemeGroupVersion.WithResource("nodes")).Informer().GetStore().ListKeys())
}
