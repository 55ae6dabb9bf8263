/* A library for LD_PRELOAD: each sync takes DELAY_MS longer while the file SLOW_WHILE exists.
   machine.c waits until `access` no longer finds that file. Here it waits once instead. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <unistd.h>
static int delay_once(const char *path, int mode) {
  if (access(path, mode) == 0) usleep(DELAY_MS * 1000);
  return -1;
}
#define access delay_once
#include "../../interop/power/machine.c"
