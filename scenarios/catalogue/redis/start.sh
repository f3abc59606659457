# start.sh PROGRAM CONFIG DIR: runs a server or a sentinel in DIR. Both keep their role in their
# configuration file, so the first start makes a durable copy of CONFIG there.
set -eu
if [ ! -e "$3/redis.conf" ]; then
    dd if="$2" of="$3/redis.conf.new" conv=fsync status=none
    mv "$3/redis.conf.new" "$3/redis.conf"
    sync "$3"
fi
cd "$3"
exec "$1" "$3/redis.conf"
