# The whole campaign in eight pods, every night. It needs Kubernetes 1.29 and a ReadWriteMany volume,
# which has the corpus of all shards, and a directory with the reports and failures of each night.
# The last pod merges the reports, and the Job fails unless the campaign passes. To start one now:
#   kubectl create job --from=cronjob/afterimage afterimage-now
#   kubectl logs -l job-name=afterimage-now --tail=-1
# For a cluster of your own servers, set CLUSTER below. The image then needs those servers, and the
# pods must be allowed ptrace and user namespaces.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: afterimage
spec:
  accessModes: [ReadWriteMany]
  resources:
    requests: { storage: 20Gi }
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: afterimage
spec:
  schedule: "17 2 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      completionMode: Indexed
      completions: 8
      parallelism: 8
      backoffLimitPerIndex: 0 # a shard that fails does not end the others
      template:
        spec:
          restartPolicy: Never
          terminationGracePeriodSeconds: 600 # to save the corpus
          volumes:
            - { name: data, persistentVolumeClaim: { claimName: afterimage } }
          containers:
            - name: campaign
              image: afterimage # an image of yours that has the command, or your `main_of` program under its name
              workingDir: /data
              volumeMounts: [{ name: data, mountPath: /data }]
              env:
                - name: NIGHT
                  valueFrom: { fieldRef: { fieldPath: "metadata.labels['controller-uid']" } }
                - { name: CLUSTER, value: "" } # the path of a cluster file
              command: ["/bin/sh", "-c"]
              args:
                - |
                  set -- run --full --corpus corpus
                  [ -z "$CLUSTER" ] || set -- cluster "$CLUSTER"
                  afterimage "$@" --time 1h --keep-going \
                      --shard "$JOB_COMPLETION_INDEX/8" --first-seed "night-$NIGHT" \
                      --out "night-$NIGHT" --json "night-$NIGHT/part-$JOB_COMPLETION_INDEX.json" &
                  # Kubernetes signals only this shell.
                  trap 'kill $!; wait; exit 143' TERM
                  wait $!
                  status=$?
                  set -- "night-$NIGHT"/part-*.json
                  [ $# -lt 8 ] || afterimage merge "$@" --json "night-$NIGHT/campaign.json" || exit
                  exit $status
              resources:
                requests: { cpu: "2", memory: 4Gi }
