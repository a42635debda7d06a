package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
)

const linearizationTimeout = 2 * time.Minute

// verdict holds facts only; quorate-chaos decides whether they make a pass.
type verdict struct {
	// Upstream's result of each check. It is empty for a check that was skipped.
	Checks map[string]string `json:"checks"`
	// How much the checks had to work on.
	Traffic map[string]int `json:"traffic"`
}

func writeVerdict(logger *zap.Logger, dir string, etcdData []string) error {
	history := filepath.Join(dir, historyFolder)
	clients, err := report.LoadClientReports(history)
	if err != nil {
		return err
	}
	detail, err := report.LoadTrafficDetail(history)
	if err != nil {
		return err
	}
	persisted, err := persistedRequests(logger, dir, etcdData)
	if err != nil {
		return fmt.Errorf("read the persisted requests: %w", err)
	}

	config := validate.Config{ExpectRevisionUnique: detail.ExpectUniqueRevision}
	result := validate.ValidateAndReturnVisualize(logger, config, clients, persisted, linearizationTimeout)
	if search := result.Linearization; search.Status == validate.Failure {
		if err := porcupine.VisualizePath(search.Model, search.Info, filepath.Join(dir, "history.html")); err != nil {
			return err
		}
	}

	text, err := json.Marshal(verdict{
		Checks: map[string]string{
			"assumptions":   result.Assumptions.String(),
			"linearization": result.Linearization.String(),
			"watch":         result.Watch.String(),
			"serializable":  result.Serializable.String(),
		},
		Traffic: countTraffic(clients),
	})
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "verdict.json"), text, 0o644)
}

func persistedRequests(logger *zap.Logger, dir string, etcdData []string) ([]model.EtcdRequest, error) {
	if len(etcdData) > 0 {
		return report.PersistedRequests(logger, etcdData)
	}

	file, err := os.Open(filepath.Join(dir, "persisted.json"))
	if err != nil {
		return nil, err
	}
	defer file.Close()

	var requests []model.EtcdRequest
	decoder := json.NewDecoder(file)
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&requests); err != nil {
		return nil, err
	}

	// The model knows a long value by its hash.
	for _, request := range requests {
		if request.Txn == nil {
			continue
		}
		for _, branch := range [][]model.EtcdOperation{request.Txn.OperationsOnSuccess, request.Txn.OperationsOnFailure} {
			for i := range branch {
				branch[i].Put.Value = model.ToValueOrHash(branch[i].Put.Value.Value)
			}
		}
	}
	return requests, nil
}

// countTraffic counts only what succeeded, since the model accepts any request that failed.
func countTraffic(clients []report.ClientReport) map[string]int {
	counts := map[string]int{}
	for _, client := range clients {
		counts["watch events"] += client.WatchEventCount()

		for _, operation := range client.KeyValue {
			request := operation.Input.(model.EtcdRequest)
			response := operation.Output.(model.MaybeEtcdResponse)
			switch {
			case response.Error != "" || response.ClientError != "":
			case request.Type == model.Range && request.Range.Revision != 0:
				counts["historical reads"]++
			case request.IsRead():
				counts["reads"]++
			default:
				counts["writes"]++
			}
		}
	}
	return counts
}
