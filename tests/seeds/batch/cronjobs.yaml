apiVersion: batch/v1
kind: CronJob
metadata: {name: minimal}
spec:
  schedule: 0 3 * * *
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: "i:1"}]}}}}
probes:
- spec: {schedule: "@every 1h30m"}
- spec: {schedule: "@every 5"}
- spec: {schedule: "@every 5d"}
- spec: {schedule: "@every x"}
- spec: {schedule: "@often"}
- spec: {schedule: "TZ=UTC 0 0 * * *"}
- spec: {schedule: "CRON_TZ=Mars 0 0 * * *"}
- spec: {schedule: "TZ=UTC"}
- spec: {schedule: "1-2-3 * * * *"}
- spec: {schedule: "*/2/3 * * * *"}
- spec: {schedule: "*/-1 * * * *"}
- spec: {schedule: "70/2 * * * *"}
- spec: {schedule: "1-x * * * *"}
- spec: {schedule: "1,,2 ? * JAN-mar sun"}
- spec: {schedule: "* * 0 * *"}
- spec: {timeZone: ""}
- spec: {timeZone: "Local"}
- spec: {timeZone: "local"}
- spec: {timeZone: "europe/berlin"}
- spec: {timeZone: "../UTC"}
- spec: {timeZone: "UTC"}
- spec: {jobTemplate: {spec: {selector: {matchLabels: {a: b}}, manualSelector: true, backoffLimitPerIndex: 1}}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: full}
spec:
  schedule: "@hourly"
  timeZone: Europe/Berlin
  startingDeadlineSeconds: 10
  concurrencyPolicy: Forbid
  suspend: true
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 2
  jobTemplate:
    metadata: {labels: {a: b}}
    spec:
      template: {spec: {restartPolicy: Never, containers: [{name: c, image: "i:1"}]}}
      podFailurePolicy: {rules: [{action: FailJob, onPodConditions: [{type: A}]}]}
status: {active: [{kind: Job, name: j}], lastScheduleTime: "2020-01-01T00:00:00Z", lastSuccessfulTime: "2020-01-01T00:00:00Z"}
