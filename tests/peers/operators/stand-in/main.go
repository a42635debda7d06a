// Uses envtest as suites do. `check DIR` tries the stand-in that has the garbage collector and the namespace controller.
// `time DIR…` prints, for each directory of assets, the median milliseconds of a start and a stop.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
	logf "sigs.k8s.io/controller-runtime/pkg/log"
)

const (
	rounds   = 5
	deadline = 2 * time.Minute
)

func main() {
	// Without a logger, controller-runtime prints a stack trace after 30 s.
	logf.SetLogger(logf.Log.WithSink(logf.NullLogSink{}))

	if os.Args[1] == "check" {
		check(context.Background(), os.Args[2])
	} else {
		measure(os.Args[2:])
	}
}

func must(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func value[T any](result T, err error) T {
	must(err)
	return result
}

func start(assets string) *envtest.Environment {
	must(os.Setenv("KUBEBUILDER_ASSETS", assets))
	environment := &envtest.Environment{UseExistingCluster: new(false), ControlPlaneStartTimeout: deadline}

	value(environment.Start())
	return environment
}

// The directories take turns, so that they meet the same load.
func measure(directories []string) {
	times := make([][]time.Duration, len(directories))
	for range rounds {
		for index, assets := range directories {
			began := time.Now()
			must(start(assets).Stop())
			times[index] = append(times[index], time.Since(began))
		}
	}

	for _, own := range times {
		slices.Sort(own)
		fmt.Println(own[rounds/2].Milliseconds())
	}
}

func check(ctx context.Context, assets string) {
	environment := start(assets)
	defer func() { must(environment.Stop()) }()
	admin := value(client.New(environment.Config, client.Options{}))

	namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "suite"}}
	owner := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "suite", Name: "owner"}}
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "suite", Name: "owned"}}
	pod.Spec.Containers = []corev1.Container{{Name: "main", Image: "web:1"}}
	must(admin.Create(ctx, namespace))
	must(admin.Create(ctx, owner))
	must(controllerutil.SetOwnerReference(owner, pod, admin.Scheme()))
	must(admin.Create(ctx, pod))

	user := value(environment.AddUser(envtest.User{Name: "ann"}, nil))
	err := value(client.New(user.Config(), client.Options{})).Delete(ctx, pod)
	fmt.Println("a user without rights:", apierrors.ReasonForError(err))

	server := environment.ControlPlane.APIServer
	must(server.Stop())
	must(server.Start())
	user = value(environment.AddUser(envtest.User{Name: "root", Groups: []string{"system:masters"}}, nil))
	admin = value(client.New(user.Config(), client.Options{}))
	must(admin.Get(ctx, client.ObjectKeyFromObject(pod), pod))
	fmt.Println("after a restart:", pod.Status.Phase)

	for _, step := range []struct{ deleted, gone client.Object }{{owner, pod}, {namespace, namespace}} {
		key := client.ObjectKeyFromObject(step.gone)
		must(admin.Delete(ctx, step.deleted))
		must(wait.PollUntilContextTimeout(ctx, 50*time.Millisecond, deadline, true, func(ctx context.Context) (bool, error) {
			return apierrors.IsNotFound(admin.Get(ctx, key, step.gone)), nil
		}))
		fmt.Println("gone:", key.Name)
	}
}
