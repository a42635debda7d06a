// In place of external-resizer: grows the driver's disks, hands their claims to the node, and recovers from a refused size.

package main

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// With it, a claim that binds the volume later begins at the size that the file system still has.
const sizeBefore = "volume.alpha.kubernetes.io/pre-resize-capacity"

func (s sidecar) resizeAll(ctx context.Context) error {
	offered, err := s.controller.ControllerGetCapabilities(ctx, &csi.ControllerGetCapabilitiesRequest{})
	if err != nil {
		return err
	}
	growsDisks := slices.ContainsFunc(offered.Capabilities, func(own *csi.ControllerServiceCapability) bool {
		return own.GetRpc().GetType() == csi.ControllerServiceCapability_RPC_EXPAND_VOLUME
	})
	claims, err := s.api.CoreV1().PersistentVolumeClaims("").List(ctx, meta.ListOptions{})
	if err != nil {
		return err
	}
	for _, claim := range claims.Items {
		if !isDue(claim, growsDisks) {
			continue
		}
		volume, failure := s.api.CoreV1().PersistentVolumes().Get(ctx, claim.Spec.VolumeName, meta.GetOptions{})
		if failure == nil && volume.Spec.CSI != nil && volume.Spec.CSI.Driver == s.driver {
			failure = s.resize(ctx, &claim, volume, growsDisks)
		}
		err = errors.Join(err, failure)
	}
	return err
}

func isDue(claim core.PersistentVolumeClaim, growsDisks bool) bool {
	wanted := *claim.Spec.Resources.Requests.Storage()
	isOtherSize := !wanted.Equal(*claim.Status.AllocatedResources.Storage())
	switch claim.Status.AllocatedResourceStatuses[core.ResourceStorage] {
	case "", core.PersistentVolumeClaimControllerResizeInProgress:
		return claim.Status.Phase == core.ClaimBound && wanted.Cmp(*claim.Status.Capacity.Storage()) > 0
	case core.PersistentVolumeClaimControllerResizeInfeasible:
		return isOtherSize
	case core.PersistentVolumeClaimNodeResizeInfeasible:
		// A disk that has grown does not shrink.
		return isOtherSize && !growsDisks
	}
	return false
}

func (s sidecar) resize(ctx context.Context, claim *core.PersistentVolumeClaim, volume *core.PersistentVolume, growsDisks bool) error {
	wanted := claim.Spec.Resources.Requests.Storage()
	size, needsNode := object{"storage": wanted}, true
	err := s.report(ctx, claim, core.PersistentVolumeClaimControllerResizeInProgress, core.PersistentVolumeClaimResizing, object{"allocatedResources": size})
	if err != nil {
		return err
	}
	if growsDisks {
		grown, err := s.controller.ControllerExpandVolume(ctx, &csi.ControllerExpandVolumeRequest{
			VolumeId: volume.Spec.CSI.VolumeHandle, CapacityRange: &csi.CapacityRange{RequiredBytes: wanted.Value()}, VolumeCapability: singleWriter,
		})
		if slices.Contains([]codes.Code{codes.InvalidArgument, codes.OutOfRange, codes.NotFound}, status.Code(err)) {
			return errors.Join(err, s.report(ctx, claim, core.PersistentVolumeClaimControllerResizeInfeasible, "", object{}))
		} else if err != nil {
			return err
		}
		needsNode = grown.NodeExpansionRequired
	}
	change := object{"spec": object{"capacity": size}}
	if needsNode {
		change["metadata"] = object{"annotations": object{sizeBefore: claim.Status.Capacity.Storage()}}
	}
	if _, err := s.api.CoreV1().PersistentVolumes().Patch(ctx, volume.Name, types.MergePatchType, encode(change), meta.PatchOptions{}); err != nil {
		return err
	}
	if needsNode {
		return s.report(ctx, claim, core.PersistentVolumeClaimNodeResizePending, core.PersistentVolumeClaimFileSystemResizePending, object{})
	}
	return s.report(ctx, claim, "", "", object{"capacity": size})
}

// report writes the state and the one condition of an expansion, both of which may be empty, with further fields of the status.
func (s sidecar) report(ctx context.Context, claim *core.PersistentVolumeClaim, state core.ClaimResourceStatus, condition core.PersistentVolumeClaimConditionType, fields object) error {
	conditions := slices.DeleteFunc(claim.Status.Conditions, func(own core.PersistentVolumeClaimCondition) bool {
		return strings.Contains(string(own.Type), "Resiz")
	})
	if condition != "" {
		conditions = append(conditions, core.PersistentVolumeClaimCondition{Type: condition, Status: core.ConditionTrue})
	}
	fields["conditions"], fields["allocatedResourceStatuses"] = conditions, nil
	if state != "" {
		fields["allocatedResourceStatuses"] = object{"storage": state}
	}
	change := encode(object{"metadata": object{"resourceVersion": claim.ResourceVersion}, "status": fields})
	written, err := s.api.CoreV1().PersistentVolumeClaims(claim.Namespace).Patch(ctx, claim.Name, types.MergePatchType, change, meta.PatchOptions{}, "status")
	if err == nil {
		*claim = *written
	}
	return err
}
