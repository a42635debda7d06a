package main

import (
	"context"
	"errors"
	"fmt"
	"os/signal"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
)

const (
	// Upstream's 200 ms would fail most requests on a busy machine. The longer faults still outlast this.
	requestTimeout = 2 * time.Second
	// After the traffic, for a last write to succeed and to reach the watch on every member.
	drainTimeout  = 60 * time.Second
	drainInterval = 200 * time.Millisecond
	// Upstream's burst of 1,000 would spend most of a short run's requests before the first fault.
	burst = 20
	keys  = 10
	// Upstream's values are a few bytes long, and would pass a path that drops only large packets.
	largeValueBytes    = 2000
	largeValueInterval = 500 * time.Millisecond
)

// The seed picks one.
var workloads = []traffic.Traffic{traffic.EtcdPutDeleteLease, traffic.Kubernetes}

// record sends traffic until SIGTERM, and saves what the clients saw.
func record(logger *zap.Logger, dir string, seed uint64, namespaces []string) error {
	workload := workloads[seed%uint64(len(workloads))]
	traffic.RequestTimeout = requestTimeout

	var endpoints []string
	for _, namespace := range namespaces {
		endpoint, err := forward(namespace)
		if err != nil {
			return err
		}
		endpoints = append(endpoints, endpoint)
	}

	ctx := context.Background()
	clients := client.NewSet(identity.NewIDProvider(), time.Now())
	if err := traffic.CheckEmptyDatabaseAtStart(ctx, logger, endpoints, clients); err != nil {
		return err
	}

	lastRevision := make(chan int64, 1)
	watched := make(chan error, 1)
	go func() {
		watched <- client.CollectClusterWatchEvents(ctx, client.CollectClusterWatchEventsParam{
			Lg: logger, Endpoints: endpoints, MaxRevisionChan: lastRevision, ClientSet: clients,
		})
	}()

	if err := sendTraffic(ctx, logger, workload, endpoints, clients); err != nil {
		return err
	}
	writer, err := clients.NewClient(endpoints)
	if err != nil {
		return err
	}
	if err := drain(ctx, writer, lastRevision, watched); err != nil {
		return err
	}

	detail := report.TrafficDetail{ExpectUniqueRevision: workload.ExpectUniqueRevision()}
	history, err := report.NewTestReport(logger, filepath.Join(dir, historyFolder), nil, &detail)
	if err != nil {
		return err
	}
	history.SetClientReports(clients.Reports())
	return history.SaveEtcdData()
}

// sendTraffic returns after SIGTERM, once the requests in flight have ended.
func sendTraffic(ctx context.Context, logger *zap.Logger, workload traffic.Traffic, endpoints []string, clients *client.ClientSet) error {
	terminated, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()

	profile := traffic.KeyValueMedium
	requests := traffic.RunTrafficLoopParam{
		QPSLimiter:                         rate.NewLimiter(rate.Limit(profile.MaximalQPS), burst),
		IDs:                                clients.IdentityProvider(),
		LeaseIDStorage:                     identity.NewLeaseIDStorage(),
		NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(profile.MaxNonUniqueRequestConcurrency),
		KeyStore:                           traffic.NewKeyStore(keys, "key"),
		Storage:                            traffic.NewKubernetesStorage(),
		Finish:                             terminated.Done(),
	}
	watches := traffic.RunWatchLoopParam{
		Config:     traffic.WatchDefault,
		QPSLimiter: requests.QPSLimiter,
		KeyStore:   requests.KeyStore,
		Storage:    requests.Storage,
		Finish:     requests.Finish,
		Logger:     logger,
	}
	compactions := traffic.RunCompactLoopParam{Period: traffic.CompactionDefault.Period, Finish: requests.Finish}

	var running sync.WaitGroup
	err := errors.Join(
		traffic.SimulateKeyValueTraffic(ctx, &running, &profile, endpoints, clients, workload, requests),
		traffic.SimulateWatchTraffic(ctx, &running, &watches.Config, endpoints, clients, workload, watches),
		traffic.SimulateCompactionTraffic(ctx, &running, &traffic.CompactionDefault, endpoints, clients, restartingCompactor{workload}, compactions),
	)
	if err != nil {
		return err
	}

	writer, err := clients.NewClient(endpoints)
	if err != nil {
		return err
	}
	putLargeValues(terminated, writer)

	running.Wait()
	return nil
}

func putLargeValues(ctx context.Context, writer *client.RecordingClient) {
	for count := 0; ctx.Err() == nil; count++ {
		interval, cancel := context.WithTimeout(ctx, largeValueInterval)
		// The client records the outcome.
		_, _ = writer.Put(interval, "large", fmt.Sprintf("%0*d", largeValueBytes, count))
		<-interval.Done()
		cancel()
	}
}

// restartingCompactor restarts upstream's compaction loop, which panics on an empty random range when the first member's
// status has an older revision than before. A status is local, so that happens while a member catches up.
type restartingCompactor struct{ traffic.Traffic }

func (r restartingCompactor) RunCompactLoop(ctx context.Context, c *client.RecordingClient, param traffic.RunCompactLoopParam) {
	defer func() {
		switch cause := recover(); cause {
		case nil:
		case "invalid argument to Int63n":
			r.RunCompactLoop(ctx, c, param)
		default:
			panic(cause)
		}
	}()
	r.Traffic.RunCompactLoop(ctx, c, param)
}

// drain ends the history with an acknowledged write, which bounds the writes of unknown outcome, and waits for every
// member's watch to reach it. It keeps writing, so that a lost last event shows as a gap and not as a timeout.
func drain(ctx context.Context, writer *client.RecordingClient, lastRevision chan<- int64, watched <-chan error) error {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()

	var revision int64
	for attempt := 0; ; attempt++ {
		response, err := writer.Put(ctx, "last", strconv.Itoa(attempt))
		if err == nil && revision == 0 {
			revision = response.Header.Revision
			lastRevision <- revision
		}

		select {
		case err := <-watched:
			return err
		case <-time.After(drainInterval):
		case <-ctx.Done():
			if revision == 0 {
				return fmt.Errorf("no write succeeded within %v after the traffic: %w", drainTimeout, err)
			}
			return fmt.Errorf("a member's watch did not reach revision %d within %v", revision, drainTimeout)
		}
	}
}
