// Stand-ins for the programs around upstream's CSI mock driver whose sources cannot be had: csi plugin|attacher|resizer FLAGS.
// Each takes the flags of upstream's manifests, and does only what the tests of that driver need.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"log"
	"os"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
)

const (
	pollPeriod = time.Second
	// For one look at all objects, with its calls to the driver.
	roundLimit = time.Minute
)

type object = map[string]any

// A sidecar's connections.
type sidecar struct {
	api        kubernetes.Interface
	controller csi.ControllerClient
	driver     string
}

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: csi plugin|attacher|resizer FLAGS")
	}
	flags := flag.NewFlagSet(os.Args[1], flag.ExitOnError)
	flags.Int("v", 0, "has no effect: every call is logged")
	switch os.Args[1] {
	case "plugin":
		log.Fatal(runPlugin(flags, os.Args[2:]))
	case "attacher":
		log.Fatal(runSidecar(flags, os.Args[2:], sidecar.attachAll))
	case "resizer":
		log.Fatal(runSidecar(flags, os.Args[2:], sidecar.resizeAll))
	default:
		log.Fatalf("unknown program %q: use plugin, attacher or resizer", os.Args[1])
	}
}

func runSidecar(flags *flag.FlagSet, words []string, round func(sidecar, context.Context) error) error {
	address := flags.String("csi-address", "", "the driver's socket")
	flags.String("feature-gates", "", "has no effect: what the tests turn on is always on")
	if err := flags.Parse(words); err != nil {
		return err
	}
	config, err := rest.InClusterConfig()
	if err != nil {
		return err
	}
	connection, err := grpc.NewClient("unix://"+*address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	info, err := csi.NewIdentityClient(connection).GetPluginInfo(context.Background(), &csi.GetPluginInfoRequest{}, grpc.WaitForReady(true))
	if err != nil {
		return err
	}
	own := sidecar{kubernetes.NewForConfigOrDie(config), csi.NewControllerClient(connection), info.Name}
	for {
		ctx, cancel := context.WithTimeout(context.Background(), roundLimit)
		if err := round(own, ctx); err != nil {
			log.Print(err)
		}
		cancel()
		time.Sleep(pollPeriod)
	}
}

func encode(value object) []byte {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return text
}

// The only capability that the tests ask for.
var singleWriter = &csi.VolumeCapability{
	AccessType: &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{}},
	AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER},
}
