# One campaign as an Indexed Job: eight pods, each with the index of its shard. A pod's log has both
# standard output and standard error, so its report is a marked line. When all pods have ended:
#   kubectl logs -l job-name=afterimage --tail=-1 > logs
#   sed -n 's/^afterimage-report: //p' logs | split -l 1 - part- && afterimage merge part-*
apiVersion: batch/v1
kind: Job
metadata:
  name: afterimage
spec:
  completionMode: Indexed
  completions: 8
  parallelism: 8
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: campaign
          image: afterimage # an image of yours that has the command
          command: ["/bin/sh", "-c"]
          args:
            - |
              # One stream, so that no message lands inside the report.
              exec 2>&1
              afterimage run --shard "$JOB_COMPLETION_INDEX/8" --seeds 100000 --keep-going --json report.json &
              # Kubernetes signals only this shell.
              trap 'kill $!' TERM
              until wait; do :; done
              # The pod fails only if there is no report, because that ends the other pods too.
              test -s report.json || exit 1
              printf '\nafterimage-report: '; tr -d '\n' < report.json; echo
          resources:
            requests: { cpu: "2", memory: 1Gi }
