// Reads a cluster's devices and some pods' claims as JSON, and writes what upstream's allocator makes of each pod on each
// node: "feasible", "infeasible", or its error. Used by allocatable.py.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	core "k8s.io/api/core/v1"
	resource "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/dynamic-resource-allocation/cel"
	"k8s.io/dynamic-resource-allocation/structured"
)

type cluster struct {
	Nodes   []*core.Node
	Classes classes
	Slices  []*resource.ResourceSlice
	// Those that hold devices already.
	Allocated []*resource.ResourceClaim
	Pods      map[string][]*resource.ResourceClaim
}

type classes []*resource.DeviceClass

func (all classes) List() ([]*resource.DeviceClass, error) { return all, nil }

func (all classes) Get(name string) (*resource.DeviceClass, error) {
	for _, class := range all {
		if class.Name == name {
			return class, nil
		}
	}
	return nil, fmt.Errorf("no class %s", name)
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func taken(claims []*resource.ResourceClaim) structured.AllocatedState {
	state := structured.AllocatedState{
		AllocatedDevices:         sets.New[structured.DeviceID](),
		AllocatedSharedDeviceIDs: sets.New[structured.SharedDeviceID](),
		AggregatedCapacity:       structured.NewConsumedCapacityCollection(),
	}
	for _, claim := range claims {
		for _, result := range claim.Status.Allocation.Devices.Results {
			id := structured.MakeDeviceID(result.Driver, result.Pool, result.Device)
			if result.ShareID == nil {
				state.AllocatedDevices.Insert(id)
				continue
			}
			state.AllocatedSharedDeviceIDs.Insert(structured.MakeSharedDeviceID(id, result.ShareID))
			state.AggregatedCapacity.Insert(structured.NewDeviceConsumedCapacity(id, result.ConsumedCapacity))
		}
	}
	return state
}

func main() {
	var given cluster
	check(json.NewDecoder(os.Stdin).Decode(&given))
	// The gates that are on by default.
	features := structured.Features{
		AdminAccess: true, PrioritizedList: true, PartitionableDevices: true, DeviceTaints: true,
		DeviceBindingAndStatus: true, ConsumableCapacity: true, FractionalCapacityRange: true,
	}
	expressions := cel.NewCache(100, cel.Features{EnableConsumableCapacity: true})
	allocator, err := structured.NewAllocator(context.Background(), features, taken(given.Allocated), given.Classes, given.Slices, expressions)
	check(err)
	verdicts := map[string]map[string]string{}
	for pod, claims := range given.Pods {
		verdicts[pod] = map[string]string{}
		for _, node := range given.Nodes {
			found, err := allocator.Allocate(context.Background(), node, claims)
			switch {
			case err != nil && !errors.Is(err, structured.ErrFailedAllocationOnNode):
				verdicts[pod][node.Name] = err.Error()
			case len(found) == len(claims):
				verdicts[pod][node.Name] = "feasible"
			default:
				verdicts[pod][node.Name] = "infeasible"
			}
		}
	}
	check(json.NewEncoder(os.Stdout).Encode(verdicts))
}
