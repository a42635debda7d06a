package main

import (
	"context"
	"fmt"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	applied "k8s.io/client-go/applyconfigurations/core/v1"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	typedapps "k8s.io/client-go/kubernetes/typed/apps/v1"
	typedcore "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/retry"
)

func typed(ctx context.Context, config *rest.Config, namespace string) {
	defer tap(config)()
	client := kubernetes.NewForConfigOrDie(config)
	typedVerbs(ctx, client.CoreV1().Secrets(namespace), namespace)
	defaultsAndScale(ctx, client.AppsV1().Deployments(namespace))
}

// Secrets, because each encoding has its own way with bytes.
func typedVerbs(ctx context.Context, secrets typedcore.SecretInterface, namespace string) {
	events := must(secrets.Watch(ctx, meta.ListOptions{ResourceVersion: must(secrets.List(ctx, meta.ListOptions{})).ResourceVersion}))
	create := func(name string) (*core.Secret, error) {
		secret := core.Secret{ObjectMeta: meta.ObjectMeta{Name: name}, Data: map[string][]byte{"a": {0, 255}}}
		return secrets.Create(ctx, &secret, meta.CreateOptions{})
	}
	first := must(create("first"))
	refused(create("first"))
	first.Data["b"] = []byte{1}
	must(secrets.Update(ctx, first, meta.UpdateOptions{}))
	refused(secrets.Update(ctx, first, meta.UpdateOptions{}))
	for form, patch := range map[types.PatchType]string{
		types.JSONPatchType:           `[{"op": "add", "path": "/data/c", "value": "Ag=="}]`,
		types.MergePatchType:          `{"data": {"d": "Aw=="}}`,
		types.StrategicMergePatchType: `{"data": {"e": "BA=="}}`,
	} {
		must(secrets.Patch(ctx, "first", form, []byte(patch), meta.PatchOptions{}))
	}
	wanted := applied.Secret("first", namespace).WithData(map[string][]byte{"b": {254}})
	refused(secrets.Apply(ctx, wanted, meta.ApplyOptions{FieldManager: "operator"}))
	must(secrets.Apply(ctx, wanted, meta.ApplyOptions{FieldManager: "operator", Force: true}))
	first = must(secrets.Get(ctx, "first", meta.GetOptions{}))
	fmt.Println(first.Type, first.Data, "of which the operator owns", must(applied.ExtractSecret(first, "operator")).Data)

	must(create("second"))
	page := must(secrets.List(ctx, meta.ListOptions{Limit: 1}))
	last := must(secrets.List(ctx, meta.ListOptions{Limit: 1, Continue: page.Continue}))
	fmt.Println("pages:", page.Items[0].Name, "and", *page.RemainingItemCount, "more,", last.Items[0].Name, last.Items[0].Data)
	refused(nil, secrets.Delete(ctx, "first", *meta.NewPreconditionDeleteOptions("other")))
	check(secrets.Delete(ctx, "first", meta.DeleteOptions{}))
	check(secrets.DeleteCollection(ctx, meta.DeleteOptions{}, meta.ListOptions{}))
	printUntilDeleted(events, "second")
}

func defaultsAndScale(ctx context.Context, deployments typedapps.DeploymentInterface) {
	labels := map[string]string{"app": "web"}
	container := core.Container{Name: "web", Image: "nginx"}
	container.Resources.Limits = core.ResourceList{"cpu": resource.MustParse("0.5")}
	web := &apps.Deployment{ObjectMeta: meta.ObjectMeta{Name: "web"}, Spec: apps.DeploymentSpec{
		Paused:   true,
		Replicas: new(int32),
		Selector: &meta.LabelSelector{MatchLabels: labels},
		Template: core.PodTemplateSpec{ObjectMeta: meta.ObjectMeta{Labels: labels}},
	}}
	refused(deployments.Create(ctx, web, meta.CreateOptions{}))
	web.Spec.Template.Spec.Containers = []core.Container{container}
	spec := must(deployments.Create(ctx, web, meta.CreateOptions{})).Spec
	container = spec.Template.Spec.Containers[0]
	fmt.Println("deployment:", *spec.Replicas, spec.Strategy.RollingUpdate.MaxSurge, container.ImagePullPolicy, container.Resources.Limits.Cpu())
	check(retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		scale := must(deployments.GetScale(ctx, "web", meta.GetOptions{}))
		scale.Spec.Replicas = 2
		_, err := deployments.UpdateScale(ctx, "web", scale, meta.UpdateOptions{})
		return err
	}))
	scale := must(deployments.GetScale(ctx, "web", meta.GetOptions{}))
	fmt.Println("scale:", scale.Spec.Replicas, scale.Status.Selector)
	check(deployments.Delete(ctx, "web", meta.DeleteOptions{}))
}

func untyped(ctx context.Context, config *rest.Config, namespace string) {
	defer tap(config)()
	secrets := dynamic.NewForConfigOrDie(config).Resource(core.SchemeGroupVersion.WithResource("secrets")).Namespace(namespace)
	events := must(secrets.Watch(ctx, meta.ListOptions{ResourceVersion: must(secrets.List(ctx, meta.ListOptions{})).GetResourceVersion()}))
	with := func(field, key string) *unstructured.Unstructured {
		return &unstructured.Unstructured{Object: map[string]any{
			"apiVersion": "v1", "kind": "Secret", "metadata": map[string]any{"name": "only"}, field: map[string]any{key: "AP8="},
		}}
	}
	refused(secrets.Create(ctx, with("dta", "a"), meta.CreateOptions{FieldValidation: "Strict"}))
	created := must(secrets.Create(ctx, with("data", "a"), meta.CreateOptions{}))
	created.SetLabels(map[string]string{"updated": "yes"})
	must(secrets.Update(ctx, created, meta.UpdateOptions{}))
	must(secrets.Apply(ctx, "only", with("data", "b"), meta.ApplyOptions{FieldManager: "operator"}))
	for _, item := range must(secrets.List(ctx, meta.ListOptions{LabelSelector: "updated"})).Items {
		fmt.Println(item.GetKind(), item.GetName(), item.Object["data"])
	}
	check(secrets.Delete(ctx, "only", meta.DeleteOptions{}))
	refused(secrets.Get(ctx, "only", meta.GetOptions{}))
	printUntilDeleted(events, "only")
}

func refused(_ any, err error) {
	fmt.Println("refused:", err)
}

func printUntilDeleted(events watch.Interface, name string) {
	var seen []watch.EventType
	for event := range events.ResultChan() {
		seen = append(seen, event.Type)
		if event.Type == watch.Deleted && event.Object.(meta.Object).GetName() == name {
			break
		}
	}
	fmt.Println("events:", seen)
}
