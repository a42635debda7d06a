// In place of external-attacher: carries out the driver's VolumeAttachments.

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/status"
	storage "k8s.io/api/storage/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

const attachedFinalizer = "quorate.io/stand-in-attacher"

// A disk takes a while to attach, and one test replaces the CSIDriver meanwhile.
const attachTime = 5 * time.Second

func (s sidecar) attachAll(ctx context.Context) error {
	all, err := s.api.StorageV1().VolumeAttachments().List(ctx, meta.ListOptions{})
	if err != nil {
		return err
	}
	var failures []error
	for _, attachment := range all.Items {
		isDue := !attachment.Status.Attached && time.Since(attachment.CreationTimestamp.Time) > attachTime
		if attachment.Spec.Attacher == s.driver && (isDue || attachment.DeletionTimestamp != nil) {
			failures = append(failures, s.carryOut(ctx, attachment))
		}
	}
	return errors.Join(failures...)
}

func (s sidecar) carryOut(ctx context.Context, attachment storage.VolumeAttachment) error {
	patch := func(change object, subresources ...string) error {
		_, err := s.api.StorageV1().VolumeAttachments().Patch(ctx, attachment.Name, types.MergePatchType, encode(change), meta.PatchOptions{}, subresources...)
		return err
	}
	handle, node, err := s.identify(ctx, attachment)
	if err != nil {
		return err
	}
	if attachment.DeletionTimestamp != nil {
		if _, err := s.controller.ControllerUnpublishVolume(ctx, &csi.ControllerUnpublishVolumeRequest{VolumeId: handle, NodeId: node}); err != nil {
			return err
		}
		return patch(object{"metadata": object{"finalizers": nil}})
	}
	if err := patch(object{"metadata": object{"finalizers": []string{attachedFinalizer}}}); err != nil {
		return err
	}
	published, err := s.controller.ControllerPublishVolume(ctx, &csi.ControllerPublishVolumeRequest{VolumeId: handle, NodeId: node, VolumeCapability: singleWriter})
	if err != nil {
		failure := object{"message": err.Error(), "errorCode": int(status.Code(err))}
		return errors.Join(err, patch(object{"status": object{"attachError": failure}}, "status"))
	}
	return patch(object{"status": object{"attached": true, "attachmentMetadata": published.PublishContext, "attachError": nil}}, "status")
}

// identify returns the driver's names for the volume and the node.
func (s sidecar) identify(ctx context.Context, attachment storage.VolumeAttachment) (handle, node string, err error) {
	volume, err := s.api.CoreV1().PersistentVolumes().Get(ctx, *attachment.Spec.Source.PersistentVolumeName, meta.GetOptions{})
	if err != nil {
		return "", "", err
	}
	registered, err := s.api.StorageV1().CSINodes().Get(ctx, attachment.Spec.NodeName, meta.GetOptions{})
	if err != nil {
		return "", "", err
	}
	index := slices.IndexFunc(registered.Spec.Drivers, func(own storage.CSINodeDriver) bool { return own.Name == s.driver })
	if index < 0 {
		return "", "", fmt.Errorf("%s has not registered on %s", s.driver, registered.Name)
	}
	return volume.Spec.CSI.VolumeHandle, registered.Spec.Drivers[index].NodeID, nil
}
