package main

import (
	"context"
	"errors"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/controller-runtime/pkg/conversion"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"
)

// Site is version v2, the stored one.
type Site struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Host              string `json:"host,omitempty"`
	Port              string `json:"port,omitempty"`
	Status            Status `json:"status,omitzero"`
}

// OldSite is version v1, which has host and port in one field.
type OldSite struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Address           string `json:"address"`
	Status            Status `json:"status,omitzero"`
}

type Status struct {
	Observed int64 `json:"observed,omitempty"`
}

type SiteList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"`
	Items           []Site `json:"items"`
}

func register(scheme *runtime.Scheme) {
	v1, v2 := schema.GroupVersion{Group: "web.test", Version: "v1"}, schema.GroupVersion{Group: "web.test", Version: "v2"}
	scheme.AddKnownTypeWithName(v1.WithKind("Site"), &OldSite{})
	scheme.AddKnownTypes(v2, &Site{}, &SiteList{})
	metav1.AddToGroupVersion(scheme, v1)
	metav1.AddToGroupVersion(scheme, v2)
}

func (site *Site) DeepCopyObject() runtime.Object {
	twin := *site
	site.DeepCopyInto(&twin.ObjectMeta)
	return &twin
}

func (site *OldSite) DeepCopyObject() runtime.Object {
	twin := *site
	site.DeepCopyInto(&twin.ObjectMeta)
	return &twin
}

func (list *SiteList) DeepCopyObject() runtime.Object {
	twin := SiteList{TypeMeta: list.TypeMeta, ListMeta: *list.DeepCopy()}
	for _, site := range list.Items {
		twin.Items = append(twin.Items, *site.DeepCopyObject().(*Site))
	}
	return &twin
}

func (*Site) Hub() {}

func (old *OldSite) ConvertTo(hub conversion.Hub) error {
	site := hub.(*Site)
	site.ObjectMeta, site.Status = old.ObjectMeta, old.Status
	site.Host, site.Port, _ = strings.Cut(old.Address, ":")
	return nil
}

func (old *OldSite) ConvertFrom(hub conversion.Hub) error {
	site := hub.(*Site)
	old.ObjectMeta, old.Status, old.Address = site.ObjectMeta, site.Status, site.Host+":"+site.Port
	return nil
}

// The admission webhooks. They know v2 alone, so the server must convert for them.
type guard struct{}

func (guard) Default(_ context.Context, site *Site) error {
	if site.Port == "" {
		site.Port = "80"
	}
	return nil
}

func (guard) ValidateCreate(_ context.Context, site *Site) (admission.Warnings, error) {
	if site.Host == "localhost" {
		return nil, errors.New("nobody else can reach localhost")
	}
	return nil, nil
}

func (guard) ValidateUpdate(_ context.Context, old, site *Site) (admission.Warnings, error) {
	if site.Port != old.Port {
		return admission.Warnings{"links to port " + old.Port + " will break"}, nil
	}
	return nil, nil
}

func (guard) ValidateDelete(_ context.Context, site *Site) (admission.Warnings, error) {
	if site.Port == "80" {
		return nil, errors.New("it is in use")
	}
	return nil, nil
}
