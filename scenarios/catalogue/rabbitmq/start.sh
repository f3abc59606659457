# start.sh NAME CONFIG: runs a node that keeps nothing outside its simulated disk and /tmp.
set -eu
export RABBITMQ_NODENAME="rabbit@$1" RABBITMQ_MNESIA_BASE=/data/mnesia
export RABBITMQ_CONFIG_FILE="$PWD/$2" RABBITMQ_CONF_ENV_FILE=/dev/null
export RABBITMQ_LOG_BASE=/tmp RABBITMQ_LOGS=- RABBITMQ_ENABLED_PLUGINS_FILE=/tmp/plugins
# Schedulers that wait by spinning cost CPU time in the simulator.
export RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS="-setcookie test +sbwt none +sbwtdcpu none +sbwtdio none"
export LANG=C.UTF-8
exec /usr/lib/rabbitmq/bin/rabbitmq-server
