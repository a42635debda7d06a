package main

// The loads of bench/growth.py.

import (
	"context"
	"flag"
	"fmt"
	"net"
	"sync"
	"sync/atomic"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	typedcore "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
)

const (
	workers               = 16
	watchersPerConnection = 50
	watchedObjects        = 100
)

var count = flag.Int("count", 1, "the number of creates, gets or watchers")

func inParallel(times int, work func(number int)) {
	var next atomic.Int64
	var group sync.WaitGroup
	for range workers {
		group.Go(func() {
			for number := int(next.Add(1)); number <= times; number = int(next.Add(1)) {
				work(number)
			}
		})
	}
	group.Wait()
}

func createPods(ctx context.Context, config *rest.Config, namespace string) {
	pods := kubernetes.NewForConfigOrDie(config).CoreV1().Pods(namespace)
	inParallel(*count, func(int) {
		pod := &core.Pod{Spec: core.PodSpec{Containers: []core.Container{{Name: "main", Image: "example.com/web:1"}}}}
		pod.GenerateName = "web-"
		pod.Labels = map[string]string{"app": "web"}
		must(pods.Create(ctx, pod, meta.CreateOptions{}))
	})
}

// Reads the first hundred pods in turn.
func getPods(ctx context.Context, config *rest.Config, namespace string) {
	pods := kubernetes.NewForConfigOrDie(config).CoreV1().Pods(namespace)
	known := must(pods.List(ctx, meta.ListOptions{Limit: 100})).Items
	inParallel(*count, func(number int) {
		must(pods.Get(ctx, known[number%len(known)].Name, meta.GetOptions{}))
	})
}

// Resumes as an informer does, since a server may end a watch that falls behind.
func follow(ctx context.Context, configMaps typedcore.ConfigMapInterface, watcher watch.Interface, from meta.ListOptions) {
	for seen := 0; seen < watchedObjects; {
		switch event, isOpen := <-watcher.ResultChan(); {
		case !isOpen:
			fmt.Println("a watch has ended, and is resumed")
			watcher = must(configMaps.Watch(ctx, from))
		case event.Type == watch.Added:
			from.ResourceVersion = event.Object.(*core.ConfigMap).ResourceVersion
			seen++
		default:
			panic(fmt.Sprintf("a watcher got %q: %v", event.Type, event.Object))
		}
	}
	watcher.Stop()
}

// Each watcher must see each new ConfigMap.
func feedWatchers(ctx context.Context, config *rest.Config, namespace string) {
	configMaps := kubernetes.NewForConfigOrDie(config).CoreV1().ConfigMaps(namespace)
	from := meta.ListOptions{ResourceVersion: must(configMaps.List(ctx, meta.ListOptions{Limit: 1})).ResourceVersion}

	var group sync.WaitGroup
	var client *kubernetes.Clientset
	for number := range *count {
		if number%watchersPerConnection == 0 {
			// Clients share a connection unless each has a dialer.
			own := rest.CopyConfig(config)
			own.Dial = new(net.Dialer).DialContext
			client = kubernetes.NewForConfigOrDie(own)
		}

		watched := client.CoreV1().ConfigMaps(namespace)
		watcher := must(watched.Watch(ctx, from))
		group.Go(func() { follow(ctx, watched, watcher, from) })
	}

	inParallel(watchedObjects, func(int) {
		configMap := &core.ConfigMap{Data: map[string]string{"LOG_LEVEL": "info"}}
		configMap.GenerateName = "settings-"
		must(configMaps.Create(ctx, configMap, meta.CreateOptions{}))
	})
	group.Wait()
}
