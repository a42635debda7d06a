package main

import (
	"context"
	"fmt"

	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
)

const (
	finalizer  = "example.test/registration"
	ownerLabel = "example.test/owner"
	// As in the CustomResourceDefinition.
	maxReplicas = 3
)

type database = unstructured.Unstructured

type reconciler struct {
	client.Client
	cache client.Reader
	live  client.Reader
	bugs  map[string]bool
}

func newDatabase() *database {
	return &database{Object: map[string]any{"apiVersion": "example.test/v1", "kind": "Database"}}
}

func (r *reconciler) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	db := newDatabase()
	if err := r.cache.Get(ctx, request.NamespacedName, db); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}

	// Act only on the current Database. A cache that is behind triggers another reconcile when it catches up.
	current := newDatabase()
	if err := r.live.Get(ctx, request.NamespacedName, current); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	isCurrent := current.GetResourceVersion() == db.GetResourceVersion()
	isDeleted := db.GetDeletionTimestamp() != nil

	switch {
	case isDeleted && (isCurrent || r.bugs[staleFinalizer]):
		return ctrl.Result{}, r.finalize(ctx, db)
	case isCurrent:
		return ctrl.Result{}, r.converge(ctx, db)
	case r.bugs[staleScaleDown]:
		return ctrl.Result{}, r.scaleDown(ctx, db)
	}
	return ctrl.Result{}, nil
}

func (r *reconciler) converge(ctx context.Context, db *database) error {
	steps := []func(context.Context, *database) error{r.register, r.configure, r.createPassword, r.scaleUp, r.scaleDown, r.expose}
	for _, step := range steps {
		if err := step(ctx, db); err != nil {
			return err
		}
	}
	return r.setStatus(ctx, db, "replicas", replicas(db))
}

// registration is in another namespace, so it can have no owner and needs a finalizer.
func registration(db *database) client.Object {
	return &core.ConfigMap{ObjectMeta: meta.ObjectMeta{Namespace: "kube-public", Name: db.GetName() + "." + db.GetNamespace()}}
}

func (r *reconciler) register(ctx context.Context, db *database) error {
	if controllerutil.AddFinalizer(db, finalizer) {
		if err := r.Update(ctx, db); err != nil {
			return err
		}
	}

	_, err := r.ensure(ctx, registration(db))
	return err
}

func (r *reconciler) finalize(ctx context.Context, db *database) error {
	if !controllerutil.RemoveFinalizer(db, finalizer) {
		return nil
	}
	if err := r.remove(ctx, registration(db)); err != nil {
		return err
	}
	return r.Update(ctx, db)
}

func (r *reconciler) configure(ctx context.Context, db *database) error {
	created, err := r.ensure(ctx, &core.ConfigMap{ObjectMeta: child(db, "config")})
	// The bug takes the ConfigMap as proof that the Service exists too.
	if err != nil || (r.bugs[halfCreated] && !created) {
		return err
	}

	_, err = r.ensure(ctx, service(db, "internal"))
	return err
}

func (r *reconciler) createPassword(ctx context.Context, db *database) error {
	if name, _, _ := unstructured.NestedString(db.Object, "status", "secret"); name != "" {
		return nil
	}

	// An earlier attempt may have created the Secret without recording it. The bug does not look.
	if !r.bugs[doubledSecret] {
		var secrets core.SecretList
		if err := r.live.List(ctx, &secrets, client.MatchingLabels{ownerLabel: string(db.GetUID())}); err != nil {
			return err
		}
		if len(secrets.Items) > 0 {
			return r.setStatus(ctx, db, "secret", secrets.Items[0].Name)
		}
	}

	secret := &core.Secret{ObjectMeta: child(db, "password-")}
	secret.GenerateName, secret.Name = secret.Name, ""
	if err := r.Create(ctx, secret); err != nil {
		return err
	}
	return r.setStatus(ctx, db, "secret", secret.Name)
}

func (r *reconciler) scaleUp(ctx context.Context, db *database) error {
	for ordinal := range replicas(db) {
		if _, err := r.ensure(ctx, claim(db, ordinal)); err != nil {
			return err
		}
	}
	return nil
}

func (r *reconciler) scaleDown(ctx context.Context, db *database) error {
	for ordinal := replicas(db); ordinal < maxReplicas; ordinal++ {
		// The bug expects to see replicas leave one at a time.
		if err := r.remove(ctx, claim(db, ordinal)); err != nil || r.bugs[missedScaleDown] {
			return err
		}
	}
	return nil
}

func (r *reconciler) expose(ctx context.Context, db *database) error {
	access, _, _ := unstructured.NestedString(db.Object, "spec", "access")
	if access == "Public" {
		_, err := r.ensure(ctx, service(db, "public"))
		return err
	}

	// The bug expects to have seen Draining before Private.
	if access == "Private" && r.bugs[missedDrain] {
		return nil
	}
	return r.remove(ctx, service(db, "public"))
}

// ensure reports whether it created the object.
func (r *reconciler) ensure(ctx context.Context, object client.Object) (bool, error) {
	if err := r.live.Get(ctx, client.ObjectKeyFromObject(object), object); !errors.IsNotFound(err) {
		return false, err
	}
	return true, r.Create(ctx, object)
}

func (r *reconciler) remove(ctx context.Context, object client.Object) error {
	if err := r.live.Get(ctx, client.ObjectKeyFromObject(object), object); err != nil || object.GetDeletionTimestamp() != nil {
		return client.IgnoreNotFound(err)
	}
	return client.IgnoreNotFound(r.Delete(ctx, object))
}

func (r *reconciler) setStatus(ctx context.Context, db *database, field string, value any) error {
	if old, _, _ := unstructured.NestedFieldNoCopy(db.Object, "status", field); old == value {
		return nil
	}
	if err := unstructured.SetNestedField(db.Object, value, "status", field); err != nil {
		return err
	}
	return r.Status().Update(ctx, db)
}

func replicas(db *database) int64 {
	count, _, _ := unstructured.NestedInt64(db.Object, "spec", "replicas")
	return count
}

func child(db *database, suffix string) meta.ObjectMeta {
	return meta.ObjectMeta{
		Namespace:       db.GetNamespace(),
		Name:            db.GetName() + "-" + suffix,
		Labels:          map[string]string{ownerLabel: string(db.GetUID())},
		OwnerReferences: []meta.OwnerReference{*meta.NewControllerRef(db, db.GroupVersionKind())},
	}
}

func service(db *database, suffix string) client.Object {
	return &core.Service{ObjectMeta: child(db, suffix), Spec: core.ServiceSpec{Ports: []core.ServicePort{{Port: 5432}}}}
}

func claim(db *database, ordinal int64) client.Object {
	return &core.PersistentVolumeClaim{
		ObjectMeta: child(db, fmt.Sprintf("data-%d", ordinal)),
		Spec: core.PersistentVolumeClaimSpec{
			AccessModes: []core.PersistentVolumeAccessMode{core.ReadWriteOnce},
			Resources:   core.VolumeResourceRequirements{Requests: core.ResourceList{core.ResourceStorage: resource.MustParse("1Mi")}},
		},
	}
}
