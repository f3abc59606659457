#!/usr/bin/env bash
# The whole campaign as an array job. Submit it every night, in a directory that all nodes share:
#   sbatch --array=0-7 slurm.sh
# When all shards have ended: afterimage merge part-*.json
# To run shard 3 of job 1234 again: SHARDS=8 NIGHT=1234 sbatch --array=3 slurm.sh
# The shards merge their plans into the directory `corpus`, where the next night finds them.
# For your own protocol, set AFTERIMAGE to the path of your `main_of` program, and merge with that program.
# For a cluster of your own servers, set CLUSTER to its cluster file. It has no corpus.
#SBATCH --job-name=afterimage
#SBATCH --cpus-per-task=2
#SBATCH --mem=4G
#SBATCH --time=02:00:00
#SBATCH --output=part-%a.log
set -euo pipefail

report=part-$SLURM_ARRAY_TASK_ID.json
# If this shard is killed, last night's report must not stand in for it.
rm -f "$report"
campaign=(run --full --corpus corpus)
[ -z "${CLUSTER:-}" ] || campaign=(cluster "$CLUSTER")
exec "${AFTERIMAGE:-afterimage}" "${campaign[@]}" --time 1h --keep-going \
    --shard "$SLURM_ARRAY_TASK_ID/${SHARDS:-$SLURM_ARRAY_TASK_COUNT}" \
    --first-seed "night-${NIGHT:-${SLURM_ARRAY_JOB_ID:-$(date +%F)}}" \
    --jobs "${SLURM_CPUS_PER_TASK:-1}" --json "$report" ${SEEDS:+--seeds "$SEEDS"}
