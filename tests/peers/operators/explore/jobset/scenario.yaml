description: A JobSet is suspended, resumed, restarted by a failed Job, deleted and created again.
manifests: [definition.yaml, webhooks.yaml]
operator: {command: [./start], quietPeriod: 500ms}
steps:
- apply: training.yaml
- {expect: jobset/training, has: {status: {replicatedJobsStatus: [{name: workers, ready: 2}]}}}
- {patch: jobset/training, with: {spec: {suspend: true}}}
- {expect: pods, count: 0}
- {patch: jobset/training, with: {spec: {suspend: false}}}
- {expect: jobset/training, has: {status: {replicatedJobsStatus: [{name: workers, ready: 2}]}}}
- delete: pods/training-workers-0-*
- {expect: jobset/training, has: {status: {restarts: 1, replicatedJobsStatus: [{name: workers, ready: 2}]}}}
- delete: jobset/training
- apply: training.yaml
- {expect: jobset/training, has: {status: {replicatedJobsStatus: [{name: workers, ready: 2}]}}}
