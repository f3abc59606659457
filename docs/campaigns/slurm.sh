#!/usr/bin/env bash
# One campaign as an array job: sbatch --array=0-7 slurm.sh
# When all have ended: afterimage merge part-*.json
# To run one of the eight shards again: SHARDS=8 sbatch --array=3 slurm.sh
#SBATCH --job-name=afterimage
#SBATCH --cpus-per-task=2
#SBATCH --time=02:00:00
#SBATCH --output=part-%a.log
set -euo pipefail

shard=$SLURM_ARRAY_TASK_ID/${SHARDS:-$SLURM_ARRAY_TASK_COUNT}
exec "${AFTERIMAGE:-afterimage}" run --shard "$shard" --jobs "${SLURM_CPUS_PER_TASK:-1}" \
    --seeds "${SEEDS:-100000}" --keep-going --json "part-$SLURM_ARRAY_TASK_ID.json"
