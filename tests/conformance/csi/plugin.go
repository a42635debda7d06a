// In place of hostpathplugin: the mock driver of upstream's suite in a pod, or a proxy to the one inside e2e.test.

package main

import (
	"context"
	"flag"
	"io"
	"log"
	"net"
	"os"
	"strings"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"k8s.io/kubernetes/test/e2e/storage/drivers/csi-test/mock/service"
)

func runPlugin(flags *flag.FlagSet, words []string) error {
	var config service.Config
	flags.StringVar(&config.DriverName, "drivername", service.Name, "")
	flags.BoolVar(&config.EnableTopology, "enable-topology", false, "")
	flags.BoolVar(&config.NodeExpansionRequired, "node-expand-required", false, "")
	flags.Int64Var(&config.AttachLimit, "attach-limit", 0, "")
	attaches := flags.Bool("enable-attach", false, "")
	socket := flags.String("endpoint", "", "the socket to listen on")
	forward := flags.String("proxy-endpoint", "", "tcp://ADDRESS, to which e2e.test connects")
	flags.String("nodeid", "", "has no effect: the mock driver names its node after itself")
	flags.String("statedir", "", "has no effect: the mock driver keeps its state in memory")
	if err := flags.Parse(words); err != nil {
		return err
	}
	config.DisableAttach = !*attaches
	if err := os.RemoveAll(*socket); err != nil {
		return err
	}
	listener, err := net.Listen("unix", *socket)
	if err != nil {
		return err
	}
	if *forward != "" {
		return proxy(listener, strings.TrimPrefix(*forward, "tcp://"))
	}
	server, mock := grpc.NewServer(grpc.ChainUnaryInterceptor(logCall, anyDevice, inlineVolumes())), service.New(config)
	csi.RegisterIdentityServer(server, mock)
	csi.RegisterControllerServer(server, mock)
	csi.RegisterNodeServer(server, mock)
	return server.Serve(listener)
}

// logCall writes the line that tests look for in the pod's log.
func logCall(ctx context.Context, request any, call *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	response, err := next(ctx, request)
	line := object{"Method": call.FullMethod, "Request": request}
	if err != nil {
		line["Error"], line["FullError"] = err.Error(), status.Convert(err).Proto()
	}
	log.Printf("gRPCCall: %s", encode(line))
	return response, err
}

// anyDevice mounts a volume that was not attached, as the test that turns attachRequired off expects of a pod's driver.
func anyDevice(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	device := map[string]string{"device": "/dev/mock"}
	switch request := request.(type) {
	case *csi.NodeStageVolumeRequest:
		if len(request.PublishContext) == 0 {
			request.PublishContext = device
		}
	case *csi.NodePublishVolumeRequest:
		if len(request.PublishContext) == 0 {
			request.PublishContext = device
		}
	}
	return next(ctx, request)
}

// inlineVolumes gives each inline volume a directory: the mock driver panics on them.
func inlineVolumes() grpc.UnaryServerInterceptor {
	var published sync.Map
	return func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		switch request := request.(type) {
		case *csi.NodePublishVolumeRequest:
			if request.VolumeContext["csi.storage.k8s.io/ephemeral"] == "true" {
				published.Store(request.VolumeId, true)
				return &csi.NodePublishVolumeResponse{}, os.MkdirAll(request.TargetPath, 0o755)
			}
		case *csi.NodeUnpublishVolumeRequest:
			if _, is := published.Load(request.VolumeId); is {
				return &csi.NodeUnpublishVolumeResponse{}, os.RemoveAll(request.TargetPath)
			}
		}
		return next(ctx, request)
	}
}

// proxy joins each client of the socket to one of the connections that e2e.test opens ahead, through port forwarding.
func proxy(clients net.Listener, address string) error {
	drivers, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	for {
		client, err := clients.Accept()
		if err != nil {
			return err
		}
		driver, err := drivers.Accept()
		if err != nil {
			return err
		}
		go pipe(client, driver)
		go pipe(driver, client)
	}
}

func pipe(to, from net.Conn) {
	defer to.Close()
	if _, err := io.Copy(to, from); err != nil {
		log.Print(err)
	}
}
