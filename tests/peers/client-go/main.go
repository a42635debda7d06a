// Uses client-go as its users do, and prints what it is told; tests/clients/scripts/client-go.txt judges that.
package main

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

const pollInterval = 50 * time.Millisecond

var commands = map[string]func(ctx context.Context, config *rest.Config, namespace string){
	"typed": typed, "dynamic": untyped, "informers": informAboutAll, "failover": failover,
	"creates": createPods, "gets": getPods, "watchers": feedWatchers,
}

func main() {
	flag.Parse()
	command := commands[flag.Arg(0)]
	if command == nil {
		fmt.Fprintln(os.Stderr, "usage: client-go [-count N] typed|dynamic|informers|failover|creates|gets|watchers [CONTENT-TYPE]")
		os.Exit(2)
	}
	loader := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(clientcmd.NewDefaultClientConfigLoadingRules(), nil)
	namespace, _, err := loader.Namespace()
	check(err)
	config := must(loader.ClientConfig())
	config.QPS = -1
	config.WarningHandler = rest.NoWarnings{}
	config.ContentType = flag.Arg(1)
	command(context.Background(), config, namespace)
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// The deadline is that of the script's step.
func await(ctx context.Context, holds func() bool) {
	check(wait.PollUntilContextCancel(ctx, pollInterval, true, func(context.Context) (bool, error) { return holds(), nil }))
}

type roundTripper func(*http.Request) (*http.Response, error)

func (send roundTripper) RoundTrip(request *http.Request) (*http.Response, error) {
	return send(request)
}

// client-go falls back in silence, from WatchList to lists and from other encodings to JSON: only the wire tells. The
// function returned prints each sort of answer that clients of this configuration have had.
func tap(config *rest.Config) func() {
	var lock sync.Mutex
	seen := map[string]bool{}
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(request *http.Request) (*http.Response, error) {
			response, err := next.RoundTrip(request)
			if err == nil {
				lock.Lock()
				defer lock.Unlock()
				seen[sortOf(request)+" answered in "+response.Header.Get("Content-Type")] = true
			}
			return response, err
		})
	})
	return func() {
		lock.Lock()
		defer lock.Unlock()
		for _, line := range slices.Sorted(maps.Keys(seen)) {
			fmt.Println(line)
		}
	}
}

func sortOf(request *http.Request) string {
	switch query := request.URL.Query(); {
	case query.Has("sendInitialEvents"):
		return "watch lists"
	case query.Has("watch"):
		return "watches"
	case request.Method == http.MethodPost:
		return "creates in " + request.Header.Get("Content-Type")
	default:
		return "requests"
	}
}
