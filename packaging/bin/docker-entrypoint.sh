#!/bin/sh
# The entry point of the image. NODE_ROLE or the first argument chooses a server, as in RocketMQ's image.
bin=$(dirname "$(readlink -f "$0")")
case ${NODE_ROLE:-${1-}} in
  nameserver) program=mqnamesrv ;;
  broker) program=mqbroker ;;
  controller) program=mqcontroller ;;
  *)
    if [ "${1-}" = standalone ] && [ -n "${BROKER_NAME-}" ]; then
      echo "BROKER_NAME is a variable of RocketMQ's operator: use the image skua-operator" >&2
      exit 1
    fi
    # A word that is no program, such as standalone or namesrv, is a command of Skua.
    command -v -- "${1-}" >/dev/null || exec "$bin/skua" "$@"
    exec "$@"
    ;;
esac
case ${1-} in
  # The image's default command.
  standalone) set -- ;;
  '' | -*) ;;
  *) shift ;;
esac
exec "$bin/$program" "$@"
